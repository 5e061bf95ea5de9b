// This file runs the examples that store data of their own. They are programs, so they run in real time.

package stores

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// runnersJobs is what a kill leaves of examples/runners with a finished, a running and a waiting job. Its machine is gone.
type runnersJobs struct {
	Records records
	Answers map[string]json.RawMessage // by the name of the job; without the finished one, which is forgotten after an hour
}

// runnersConfig has one place for a job, so that a second one has to wait.
const runnersConfig = `{"run": "farm", "store": "fleet.db", "groups": {
	"batch": {"image": "v1", "max": 1, "jobsPerRunner": 1, "pool": {"warm": 1, "maxUses": 10, "maxJobSeconds": 600}}}}`

const jobsRoute, runnersToken = "/groups/batch/jobs/", "sesame"

var runnersCommands = map[string]string{"ended": "echo early; exit 3", "running": "sleep 60", "waiting": "echo 'é'"}

func TestRunners(t *testing.T) {
	t.Parallel()
	program := buildExample(t, "runners")
	start := func(t *testing.T, dir string) *example {
		fixture.Must(t, os.WriteFile(filepath.Join(dir, "runners.json"), []byte(runnersConfig), 0o600))
		e := startExample(t, program, dir, "fleet.db.machines", runnersToken)
		e.await(jobsRoute+"none", http.StatusNotFound, "")
		return e
	}
	t.Run("token", func(t *testing.T) { testRunnersToken(t, program) })
	record := func(t *testing.T) runnersJobs {
		dir := t.TempDir()
		e := start(t, dir)
		e.expect(http.MethodPut, jobsRoute+"ended", runnersCommands["ended"], http.StatusOK)
		answers := map[string]json.RawMessage{}
		for _, job := range []string{"running", "waiting"} {
			go e.send(http.MethodPut, jobsRoute+job, runnersCommands[job]) // the kill ends it
			answers[job] = withoutReason(t, e.await(jobsRoute+job, http.StatusOK, `"`+job+`"`))
		}
		e.kill()
		return runnersJobs{recordsOf(t, openBolt(t, filepath.Join(dir, "fleet.db"))), answers}
	}

	var written storedNames // by the checkout
	fixture.Each(t, "runners.json.gz", func(t *testing.T) runnersJobs {
		kept := record(t)
		written = storedNames{}
		written.add(t, kept.Records, fixture.Checkout)
		return kept
	}, func(t *testing.T, kept runnersJobs) {
		dir := t.TempDir()
		store, err := boltstore.Open(filepath.Join(dir, "fleet.db"))
		fixture.Must(t, err)
		recordsOf(t, store)
		kept.Records.commitTo(t, store)
		fixture.Must(t, store.Close())
		e := start(t, dir)
		for _, job := range slices.Sorted(maps.Keys(kept.Answers)) {
			answer := e.expect(http.MethodGet, jobsRoute+job, "", http.StatusOK)
			fixture.Whole(t, "job "+job, kept.Answers[job], json.RawMessage(answer))
		}
	})

	// No answer shows the command of a job, or a result that is older than an hour.
	if written != nil {
		released := storedNames{}
		for _, file := range fixture.Released(t, "runners.json.gz") {
			released.add(t, fixture.Decode[runnersJobs](t, file.Content).Records, file.Release)
		}
		// The example leaves these settings to the defaults. TestStoredNamesAreStillInUse covers their names.
		for _, name := range []string{"haltAfter", "health", "maxUnreplaced", "toleranceSeconds"} {
			delete(released, "shape: "+name)
		}
		written.expectAll(t, released)
	}
}

// Without a token in its environment, the example draws one, which the clients then keep.
func testRunnersToken(t *testing.T, program string) {
	start := func(t *testing.T, dir string) *example {
		fixture.Must(t, os.WriteFile(filepath.Join(dir, "runners.json"), []byte(runnersConfig), 0o600))
		e := startExample(t, program, dir, "fleet.db.machines", "")
		e.await(jobsRoute+"none", http.StatusUnauthorized, "")
		return e
	}
	type tokenFile struct{ Name, Text string }
	record := func(t *testing.T) tokenFile {
		dir := t.TempDir()
		start(t, dir)
		text, err := os.ReadFile(filepath.Join(dir, "fleet.db.token"))
		fixture.Must(t, err)
		return tokenFile{"fleet.db.token", string(text)}
	}
	fixture.Each(t, "runners-token.json", record, func(t *testing.T, kept tokenFile) {
		dir := t.TempDir()
		fixture.Must(t, os.WriteFile(filepath.Join(dir, kept.Name), []byte(kept.Text), 0o600))
		e := start(t, dir)
		e.token = strings.TrimSpace(kept.Text)
		var status int
		eventually(t, "the example leads", func() bool {
			var err error
			status, _, err = e.send(http.MethodGet, jobsRoute+"none", "")
			return err == nil && status != http.StatusServiceUnavailable
		})
		if status != http.StatusNotFound {
			t.Errorf("a request with the stored token has status %d, want %d", status, http.StatusNotFound)
		}
	})
}

// withoutReason removes why a job waits, which is not stored.
func withoutReason(t *testing.T, answer string) json.RawMessage {
	fields := fixture.Decode[map[string]any](t, []byte(answer))
	delete(fields, "reason")
	delete(fields, "detail")
	return fixture.Encode(t, fields)
}

// A databaseRecord is the file records/NAME.json of examples/dbaas.
type databaseRecord map[string]any

func TestDBaaS(t *testing.T) {
	t.Parallel()
	const route, request = "/databases/acme", `{"size": 1, "quotaMB": 64, "image": "v1"}`
	program := buildExample(t, "dbaas")
	start := func(t *testing.T, dir string) *example {
		e := startExample(t, program, dir, "machines", runnersToken, "-state", ".", "-home", freeAddress(t))
		e.await("/healthz", http.StatusOK, "")
		return e
	}
	var written databaseRecord // by the checkout
	record := func(t *testing.T) databaseRecord {
		dir := t.TempDir()
		start(t, dir).expect(http.MethodPut, route, request, http.StatusOK)
		text, err := os.ReadFile(filepath.Join(dir, "records", "acme.json"))
		fixture.Must(t, err)
		written = fixture.Decode[databaseRecord](t, text)
		return written
	}
	fixture.Each(t, "dbaas.json", record, func(t *testing.T, kept databaseRecord) {
		dir := t.TempDir()
		fixture.Must(t, os.Mkdir(filepath.Join(dir, "records"), 0o700))
		fixture.Must(t, os.WriteFile(filepath.Join(dir, "records", "acme.json"), fixture.Encode(t, kept), 0o600))
		refusal := start(t, dir).expect(http.MethodPut, route, request, http.StatusConflict) // the store lacks that run
		if !strings.Contains(refusal, fmt.Sprint(kept["run"])) {
			t.Errorf("the refusal does not name the run of %v: %s", kept, refusal)
		}
	})

	// Only a restore of machines reads the other fields, with the type that writes them.
	if written != nil {
		for _, file := range fixture.Released(t, "dbaas.json") {
			kept := fixture.Decode[databaseRecord](t, file.Content)
			kept["run"] = written["run"]
			fixture.Whole(t, "the record of "+file.Release, kept, written)
		}
	}
}

func buildExample(t *testing.T, name string) (program string) {
	program = filepath.Join(t.TempDir(), name)
	build := exec.CommandContext(t.Context(), "go", "build", "-C", filepath.Join("../../../../examples", name), "-o", program, ".")
	build.Stderr = t.Output()
	fixture.Must(t, build.Run())
	return program
}

func freeAddress(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	fixture.Must(t, err)
	fixture.Must(t, listener.Close())
	return listener.Addr().String()
}

// An example is a process with an HTTP API.
type example struct {
	t       *testing.T
	address string
	token   string // of the requests
	kill    func()
}

// startExample runs a program in a directory. Its local machines end when their subdirectory is removed. The token
// may be empty.
func startExample(t *testing.T, program, dir, machines, token string, flags ...string) *example {
	e := &example{t: t, address: freeAddress(t), token: token}
	log, err := os.Create(filepath.Join(dir, "log")) // the machines would keep a pipe open
	fixture.Must(t, err)
	defer log.Close()
	command := exec.Command(program, append(flags, "-listen", e.address)...)
	command.Dir = dir
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "RUNNERS_TOKEN=" + token}
	command.Stderr = log
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	fixture.Must(t, command.Start())
	e.kill = sync.OnceFunc(func() {
		fixture.Must(t, command.Process.Kill())
		command.Wait() // its error is the signal
	})
	t.Cleanup(func() {
		e.kill()
		if t.Failed() {
			text, err := os.ReadFile(log.Name())
			t.Log(string(text), err)
		}
		eventually(t, "the machines are removed", func() bool { return os.RemoveAll(filepath.Join(dir, machines)) == nil })
	})
	return e
}

func (e *example) send(method, path, body string) (status int, text string, err error) {
	request, err := http.NewRequestWithContext(e.t.Context(), method, "http://"+e.address+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	request.Header.Set("Authorization", "Bearer "+e.token)
	answer, err := (&http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
	if err != nil {
		return 0, "", err
	}
	defer answer.Body.Close()
	content, err := io.ReadAll(answer.Body)
	return answer.StatusCode, string(content), err
}

func (e *example) expect(method, path, body string, want int) string {
	e.t.Helper()
	status, text, err := e.send(method, path, body)
	fixture.Must(e.t, err)
	if status != want {
		e.t.Fatalf("%s %s has status %d, want %d: %s", method, path, status, want, text)
	}
	return text
}

// await repeats a GET until its answer has a status and contains a text.
func (e *example) await(path string, want int, part string) (text string) {
	e.t.Helper()
	eventually(e.t, fmt.Sprintf("%s has status %d and %q", path, want, part), func() bool {
		status, answer, err := e.send(http.MethodGet, path, "")
		text = answer
		return err == nil && status == want && strings.Contains(answer, part)
	})
	return text
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > patience {
			t.Fatal("gave up waiting until", what)
		}
	}
}
