//go:build scripts

package members

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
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
	"github.com/swactor/provisioning"
)

// rig runs the script against a service whose answers the test chooses.
type rig struct {
	t   *testing.T
	dir string
	// holds gives the answers to reports with a ticket, which wait for it.
	holds chan string
	// boot starts the script, and agent is its process.
	boot  func(env ...string)
	agent *exec.Cmd

	mu      sync.Mutex
	lines   string // further lines of each answer
	silent  bool
	reports []url.Values
	depot   depot
}

var shells = [][]string{{"sh"}, {"bash", "--posix"}, {"busybox", "sh"}}

// eachShell runs a test with each shell that this computer has. The command runs until the file "exit" exists.
func eachShell(t *testing.T, health string, test func(*testing.T, *rig)) {
	eachShellWith(t, Commands{Health: []string{"sh", "-c", health}}, test)
}

func eachShellWith(t *testing.T, commands Commands, test func(*testing.T, *rig)) {
	eachOf(t, shells, commands, test)
}

func eachOf(t *testing.T, shells [][]string, commands Commands, test func(*testing.T, *rig)) {
	if commands.Command == nil {
		commands.Command = []string{"sh", "-c", `echo "$SWACTOR_HOST" >>starts; until test -e exit; do sleep 0.2; done`}
	}
	if testing.Short() {
		t.Skip("it starts processes")
	}
	t.Parallel()
	for _, shell := range shells {
		t.Run(shell[0], func(t *testing.T) {
			if _, err := exec.LookPath(shell[0]); err != nil {
				t.Skip(err)
			}
			r := &rig{t: t, dir: t.TempDir(), holds: make(chan string)}
			server := httptest.NewServer(r)
			defer server.Close()
			r.write("header", "Authorization: none\n")
			log, err := os.OpenFile(filepath.Join(r.dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
			require.NoError(t, err)
			defer log.Close()
			boot := Boot(commands)
			r.boot = func(env ...string) {
				r.agent = exec.Command(shell[0], append(shell[1:], boot.Args...)...)
				r.agent.Dir, r.agent.Stdout, r.agent.Stderr, r.agent.SysProcAttr = r.dir, log, log, &syscall.SysProcAttr{Setpgid: true}
				r.agent.Env = []string{"PATH=" + r.dir + ":" + os.Getenv("PATH"), "PHONEHOME_URL=" + server.URL, "SWACTOR_NODE=db-0"}
				r.agent.Env = append(r.agent.Env, env...)
				require.NoError(t, r.agent.Start())
			}
			r.boot()
			defer func() {
				agent := r.agent
				r.write("exit", "")
				assert.NoError(t, agent.Process.Signal(syscall.SIGTERM))
				assert.EqualError(t, agent.Wait(), "exit status 143")
				_ = syscall.Kill(-agent.Process.Pid, syscall.SIGKILL) // there may be no process left
			}()
			test(t, r)
		})
	}
}

func (r *rig) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	if request.URL.RawQuery != "" {
		r.depot.ServeHTTP(w, request)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	assert.LessOrEqual(r.t, request.ContentLength, int64(maxReport))
	if request.PostFormValue("script") != "" {
		io.WriteString(w, script)
		return
	}
	r.reports = append(r.reports, request.PostForm)
	if request.PostForm.Has("ticket") {
		r.mu.Unlock()
		defer r.mu.Lock()
		select {
		case text := <-r.holds:
			io.WriteString(w, text)
		case <-request.Context().Done():
		}
	} else if !r.silent {
		fmt.Fprintf(w, "# members\norder=run\npause=0.2\nversion=1-a\nsecrets='TOKEN=token'\n%s# end\n", r.lines)
	}
}

// answer changes the answers, and returns once the script has followed one.
func (r *rig) answer(lines string, silent bool) {
	r.mu.Lock()
	r.lines, r.silent = lines, silent
	r.mu.Unlock()
	r.next()
	r.next()
}

// next returns the next report.
func (r *rig) next() url.Values { return r.await("", "") }

// await returns the next report in which a field has a value.
func (r *rig) await(field, value string) (report url.Values) {
	r.t.Helper()
	r.mu.Lock()
	r.reports = nil
	r.mu.Unlock()
	require.Eventually(r.t, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, report = range r.reports {
			if report.Get(field) == value {
				return true
			}
		}
		return false
	}, time.Minute, 20*time.Millisecond, "%s=%s", field, value)
	return report
}

func (r *rig) write(file, text string) {
	require.NoError(r.t, os.WriteFile(filepath.Join(r.dir, file), []byte(text), 0o600))
}

func (r *rig) read(file string) string {
	text, _ := os.ReadFile(filepath.Join(r.dir, file))
	return string(text)
}

func TestScript_ReportsTheEndOfAFailedCheck(t *testing.T) {
	eachShell(t, ". ./check", func(t *testing.T, r *rig) {
		r.write("check", `echo "it's 100% & more" >&2; exit 1`)
		r.await("output", "it's 100% & more\n")
		assert.Contains(t, r.read("log"), "it's 100% & more\n")

		r.write("check", `head -c 20000000 /dev/zero; echo the end; exit 1`)
		report := r.await("output", strings.Repeat("\x00", 292)+"the end\n")
		assert.Equal(t, "failed", report.Get("health"))
		assert.NotContains(t, r.read("log"), "the end")

		// A daemon that keeps the output open holds up neither a success nor a failure.
		const daemon = `(while test -e check && test ! -e exit; do sleep 1; done) & `
		r.write("check", daemon+`echo fine`)
		assert.Empty(t, r.await("health", "passed").Get("output"))
		r.write("check", daemon+`exit 1`)
		r.await("health", "failed")
	})
}

func TestScript_RepeatsAHandOverUntilItSucceedsInOneTurn(t *testing.T) {
	eachShell(t, "true", func(t *testing.T, r *rig) {
		turn := assign("swactor_leave", quoteAll([]string{"sh", "-c", `echo "$TOKEN" >>tries; . ./leave`}))
		tries := func() int { return strings.Count(r.read("tries"), "token\n") }
		const slowly = `until rm finish 2>/dev/null || test -e exit; do sleep 0.1; done`
		assert.Equal(t, "idle", r.await("running", "1").Get("handover"))

		r.write("leave", `echo no taker; exit 1`)
		r.answer(turn, false)
		assert.Equal(t, "failed", r.await("handover_output", "no taker\n").Get("handover"))
		assert.Contains(t, r.read("log"), "no taker\n")

		// Without the service the turn goes on.
		r.answer(turn, true)
		r.write("leave.new", "true")
		require.NoError(t, os.Rename(filepath.Join(r.dir, "leave.new"), filepath.Join(r.dir, "leave")))
		assert.Empty(t, r.await("handover", "done").Get("handover_output"))
		done := tries()
		r.answer(turn, false)
		assert.Equal(t, done, tries())

		r.answer("", false)
		assert.Equal(t, "idle", r.next().Get("handover"))

		// A try that began in an earlier turn does not count.
		r.write("leave", slowly)
		r.answer(turn, false)
		r.await("handover", "running")
		r.answer("", false)
		r.answer(turn, false)
		r.write("finish", "")
		require.Eventually(t, func() bool { return tries() == done+2 }, time.Minute, 20*time.Millisecond)
		assert.Equal(t, "running", r.next().Get("handover"))
		r.write("finish", "")
		r.await("handover", "done")
	})
}

// By itself the script would call the machine ready after 120 intervals, which here take as long as the boot may.
func TestScript_AMachineThatWaitsIsReadyBeforeItsBootTimesOut(t *testing.T) {
	l := newLabWith(t, labTimes{retry: provisioning.RetryPolicy{BootstrapTimeout: 45 * time.Second}},
		[]Group{{ID: "worker", Needs: []provisioning.NodeGroupID{"head"}}}, []int{1}, []Commands{{Command: commandOf("")}})
	l.run()
	l.await("the worker is ready", func() bool { return l.c.Status().Ready == 1 })
	worker := List(l.c, "worker")[0]
	assert.EqualValues(t, 1, worker.Key.Attempt)
	assert.Equal(t, Starting, worker.State)
	assert.Empty(t, l.lines("worker-0.starts"))
}
