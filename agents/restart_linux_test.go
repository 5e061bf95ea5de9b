//go:build scripts

package agents

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// crashingAgent exits at its first two starts, and with 5 at SIGTERM in the third.
const crashingAgent = `trap 'exit 5' TERM
printf '%s|%s|%s\n' "$TOKEN" "$HOST" "$now" >>starts
case $HOST in a) exit 3 ;; b) exit 0 ;; esac
: >runs
while sleep 0.1; do :; done`

// The shim runs as under sshboot, where it has to pass the order stop on to an agent that has started again.
func TestTheRestartLoopInEachShell(t *testing.T) {
	const token, pause = `it's $(a) "secret"`, 50 * time.Millisecond
	say := func(o order) string { return answer{order: o, pause: pause}.text() }
	runAt := func(host string) string {
		return answer{order: orderRun, pause: pause, variables: map[string]string{"HOST": host}}.text()
	}
	dialog := []struct{ report, answer string }{
		{"state=waiting", answer{order: orderRun, pause: pause, script: restartScript(true), variables: map[string]string{"TOKEN": token, "HOST": "a"}}.text()},
		{"state=running&start=1&exits=1&status=3&probe=1", say(orderRest)},
		{"state=running&start=1&exits=1&status=3&probe=1", strings.TrimSuffix(runAt("lost"), "# end\n")},
		{"state=running&start=1&exits=1&status=3&probe=1", runAt("b")},
		{"state=running&start=2&exits=2&status=0&probe=1", say(orderExcuse)},
		{"state=running&start=2&exits=0&status=0&probe=1", runAt("c")},
		{"state=running&start=3&exits=2&status=5&probe=1", say(orderWait)}, // as a release without the loop answers
		{"state=exited&status=5&probe=1", say(orderExit)},
	}
	for _, shell := range []string{"dash", "bash", "busybox"} {
		t.Run(shell, func(t *testing.T) {
			t.Parallel()
			program, err := exec.LookPath(shell)
			if err != nil {
				t.Skip(err)
			}
			dir := t.TempDir()
			require.NoError(t, os.Symlink(program, filepath.Join(dir, "sh")))
			var mu sync.Mutex
			var heard int
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				mu.Lock()
				defer mu.Unlock()
				form := make([]byte, r.ContentLength)
				_, err := io.ReadFull(r.Body, form)
				assert.NoError(t, err)
				_, missing := os.Stat(filepath.Join(dir, "runs"))
				switch isWatcher := string(form) == "state=running&probe=1"; {
				case isWatcher && missing == nil:
					fmt.Fprint(w, say(orderStop))
				case isWatcher:
					fmt.Fprint(w, say(orderWait))
				case assert.Less(t, heard, len(dialog)) && assert.Equal(t, dialog[heard].report, string(form)):
					fmt.Fprint(w, dialog[heard].answer)
					heard++
				default:
					fmt.Fprint(w, say(orderExit))
				}
			}))
			defer server.Close()

			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			cmd := exec.CommandContext(ctx, filepath.Join(dir, "sh"), Boot("sh", "-c", crashingAgent).Args...)
			cmd.Dir, cmd.WaitDelay = dir, time.Second
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
			cmd.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "SWACTOR_NODE=w-0", "SWACTOR_JOIN_TOKEN_FILE=" + dir + "/token",
				URLVariable + "=" + server.URL, ProbeVariable + `=[ -n "$TOKEN" ]`, "now=mine"}
			output, err := cmd.CombinedOutput()
			require.EqualError(t, err, "exit status 5", "%s", output)
			server.Close()
			assert.Equal(t, len(dialog), heard)
			starts, err := os.ReadFile(filepath.Join(dir, "starts"))
			require.NoError(t, err)
			assert.Equal(t, token+"|a|mine\n"+token+"|b|mine\n"+token+"|c|mine\n", string(starts))
			assert.Contains(t, string(output), "shim: the agent has exited with status 3, and starts again")
		})
	}
}

// The first start leaves a process behind. Each start notes whether that still runs. The probe sees a job after the
// first exit, and none after the second. Without a probe, the process may be a job that has outlived its agent.
func TestLeftoversEndOnceTheProbeSeesNoJob(t *testing.T) {
	const agent = `if mkfifo up 2>/dev/null; then
		(setsid sh -c 'trap "rm runs; exit" TERM; touch runs; echo >up; while [ -e up ]; do sleep 0.1; done' >/dev/null 2>&1 &); read _ <up
	fi; [ -e runs ] && echo runs >>seen || echo gone >>seen`
	const shim = `dir=.; probe() { [ -n "$AGENTS_PROBE" ] || return 0; (eval "$AGENTS_PROBE"); echo "&probe=$?"; }
		report() { order=run answer=; [ "$shim_starts" != 3 ] || order=exit; }; answer=$0; eval "#$answer"`
	for probe, want := range map[string]string{"": "runs\nruns\nruns\n", `[ "$shim_starts" = 1 ]`: "runs\nruns\ngone\n"} {
		run := answer{order: orderRun, script: restartScript(probe != "")}
		cmd := exec.CommandContext(t.Context(), "sh", "-c", shim, run.text(), "sh", "-c", agent)
		cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), ProbeVariable+"="+probe)
		output, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", output)
		seen, err := os.ReadFile(filepath.Join(cmd.Dir, "seen"))
		require.NoError(t, err)
		assert.Equal(t, want, string(seen))
	}
}
