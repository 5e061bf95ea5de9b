//go:build linux

package main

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
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// desk plays the service for one agent.sh.
type desk struct {
	t   *testing.T
	dir string // of the agent

	mu      sync.Mutex
	listed  map[string]string // the command of each ticket
	results map[string]string
}

// newDesk starts the agent with a shell command, which finds it in $AGENT and its directory in $DIR.
func newDesk(t *testing.T, start string) *desk {
	t.Parallel()
	d := &desk{t: t, dir: t.TempDir(), listed: map[string]string{}, results: map[string]string{}}
	server := httptest.NewServer(d)
	t.Cleanup(server.Close)
	provider, err := localmachine.New(localmachine.Config{Dir: t.TempDir(), Script: func(provisioning.CreateLeaseRequest) string { return start },
		Env: []string{"AGENT=" + agent, "DIR=" + d.dir, "PHONEHOME_URL=" + server.URL}})
	require.NoError(t, err)
	key := provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
	_, err = provider.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, provider.DestroyLease(context.Background(), provisioning.DestroyLeaseRequest{Key: key}))
	})
	return d
}

const startAgent = `cd "$DIR" && : >header && exec sh -c "$AGENT"`

func (d *desk) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch ticket, named := strings.CutPrefix(r.URL.Path, "/jobs/"); {
	case !named:
		for ticket := range d.listed {
			fmt.Fprintln(w, ticket)
		}
	case r.Method == http.MethodGet:
		io.WriteString(w, d.listed[ticket])
	default:
		output, _ := io.ReadAll(r.Body)
		d.results[ticket] = r.URL.Query().Get("exit") + " " + string(output)
		delete(d.listed, ticket)
	}
}

// run lists a job until its result arrives, and returns its exit status and output.
func (d *desk) run(ticket, command string) (result string) {
	d.mu.Lock()
	d.listed[ticket], d.results[ticket] = command, ""
	d.mu.Unlock()
	require.Eventually(d.t, func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		result = d.results[ticket]
		return result != ""
	}, time.Minute, 50*time.Millisecond)
	return result
}

// Many scripts end their helpers with "kill 0", which signals their process group.
// https://github.com/runs-on/runner-images-for-aws/issues/13
func TestAJobThatKillsItsProcessGroupEndsOnlyItself(t *testing.T) {
	d := newDesk(t, startAgent)
	require.Regexp(t, "^143 work\n", d.run("A", `trap 'kill 0' EXIT; sleep 5 & echo work`))
	require.Equal(t, "0 next\n", d.run("B", "echo next"))
}

func TestAJobCanBeInterrupted(t *testing.T) {
	if exec.Command("env", "--default-signal", "true").Run() != nil {
		t.Skip("needs the env of coreutils 8.31")
	}
	require.Equal(t, "130 ", newDesk(t, startAgent).run("A", "kill -s INT $$"))
}

// https://github.com/buildkite/elastic-ci-stack-for-aws/issues/1255
func TestTheFilesOfAJobGoButItDoesNotRunAgain(t *testing.T) {
	d := newDesk(t, startAgent)
	command := fmt.Sprintf("echo started >>%q; seq 100000 | tee checkout; exit 3", d.dir+"/starts")
	result := d.run("A", command)
	require.Len(t, result, len("3 ")+maxBody)
	require.Eventually(t, func() bool {
		left, _ := filepath.Glob(d.dir + "/jobs/*")
		return len(left) == 0
	}, time.Minute, 50*time.Millisecond)
	require.NoDirExists(t, d.dir+"/results/A/work")
	output, err := os.Stat(d.dir + "/results/A/output")
	require.NoError(t, err)
	require.EqualValues(t, maxBody, output.Size())

	require.Equal(t, result, d.run("A", command), "the next process of the service lists it again")
	require.Equal(t, "0 started\n", d.run("B", fmt.Sprintf("cat %q", d.dir+"/starts")))

	require.NoError(t, os.Chtimes(d.dir+"/results/A", time.Time{}, time.Now().Add(-2*time.Hour)))
	d.run("C", "true")
	require.Eventually(t, func() bool { _, err := os.Stat(d.dir + "/results/A"); return os.IsNotExist(err) }, time.Minute, 50*time.Millisecond)
}

func TestTheOutputOfARunningJobIsLimitedOnDisk(t *testing.T) {
	d := newDesk(t, startAgent)
	result := d.run("A", `head -c 30000000 /dev/zero; until [ $(du -k ../output | cut -f1) -lt 9000 ]; do sleep 0.2; done; echo end`)
	require.Regexp(t, "^0 \x00*end\n$", result)
}

func TestACanceledJobThatIgnoresSIGTERMIsKilled(t *testing.T) {
	d := newDesk(t, startAgent)
	go func() {
		for ; t.Context().Err() == nil; time.Sleep(50 * time.Millisecond) {
			if _, err := os.Stat(d.dir + "/jobs/A/work/began"); err == nil {
				d.mu.Lock()
				defer d.mu.Unlock()
				d.listed["stop:A"] = ""
				return
			}
		}
	}()
	require.Equal(t, "137 ", d.run("A", "trap '' TERM; touch began; sleep 1000"))
}

func TestJobsEndOnAFullDisk(t *testing.T) {
	if exec.Command("unshare", "--mount", "true").Run() != nil {
		t.Skip("needs root, to mount a small disk")
	}
	d := newDesk(t, `exec unshare --mount sh -c 'mount -t tmpfs -o size=256k tmpfs "$DIR" && `+startAgent+`'`)
	require.Equal(t, "7 ", d.run("A", "cat /dev/zero >large 2>/dev/null; exit 7"))
	// The files of the first job have made room. Those of the second lie outside its directory, and stay.
	require.Equal(t, "0 ", d.run("B", fmt.Sprintf("cat /dev/zero >%q 2>/dev/null; true", d.dir+"/large")))
	require.Equal(t, "125 the machine cannot store the job", d.run("C", "true"))
}

func TestASecretThatExistsIsOnlyRead(t *testing.T) {
	dir := t.TempDir()
	first, err := secretIn(dir + "/secret")
	require.NoError(t, err)
	long := time.Now().Add(-time.Hour).Truncate(time.Second)
	require.NoError(t, os.Chtimes(dir, long, long))
	again, err := secretIn(dir + "/secret")
	require.NoError(t, err)
	require.Equal(t, first, again)
	info, err := os.Stat(dir)
	require.NoError(t, err)
	require.True(t, long.Equal(info.ModTime()), "a draft was written, which fails on a full disk")
}
