// This file runs the programs of the manual with inputs of ten times the usual size or more. A limit that is on by
// default breaks the programs that stand just beyond it, and no other check has one.

package compat

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
	server "github.com/swactor/provisioning/service"
	"github.com/swactor/provisioning/status"
)

// TestFirstPool runs the first pool of the release's manual, built against the checkout.
func TestFirstPool(t *testing.T) {
	s := newSite(t)
	s.env = append(s.env, "PASSWORD=secret", "ADDR="+s.home, "PAGE_ADDR="+s.page)
	s.launch(s.command(context.Background(), *newExample))
	s.await("the page is served", func() bool {
		connection, err := net.Dial("tcp", s.page)
		return err == nil && connection.Close() == nil
	})

	zeros := func(n int) string { return fmt.Sprintf("head -c %d /dev/zero", n) }
	s.runPoolJobs(poolJob{"large-output", zeros(40 << 20), 40 << 20})
	s.runPoolJobs(poolJob{"long-command", "wc -c <<END | xargs -I N head -c N /dev/zero\n" + strings.Repeat("1234567\n", 1<<20) + "END", 8 << 20})
	// A limit may be shared by the requests in flight, so these jobs wait for each other before they end.
	meet := fmt.Sprintf(`until [ "$(ls '%s' | grep -c ^runs-together)" = 3 ]; do sleep 0.2; done; `, s.dir) + zeros(3<<20)
	s.runPoolJobs(poolJob{"together-1", meet, 3 << 20}, poolJob{"together-2", meet, 3 << 20}, poolJob{"together-3", meet, 3 << 20})

	s.assert(s.stop(syscall.SIGTERM) == 0, "SIGTERM ends the program with 0")
	s.expect(0, *newExample, "-teardown")
}

type poolJob struct {
	name, command string
	output        int // in bytes
}

// runPoolJobs posts the jobs at once. Each has to run once, and return all its output.
func (s *site) runPoolJobs(jobs ...poolJob) {
	s.t.Helper()
	results := make(chan error, len(jobs))
	for _, job := range jobs {
		go func() { results <- s.postJob(job) }()
	}
	s.await("the jobs have returned", func() bool {
		for _, job := range jobs {
			if runs := len(readIfExists(s.t, s.dir+"/runs-"+job.name)); runs > 1 {
				s.t.Fatalf("the job %s has run %d times", job.name, runs)
			}
		}
		return len(results) == len(jobs)
	})
	for range jobs {
		must(s.t, <-results)
	}
}

func (s *site) postJob(job poolJob) error {
	command := fmt.Sprintf("echo >>'%s/runs-%s'\n%s\n", s.dir, job.name, job.command)
	request, err := http.NewRequestWithContext(s.t.Context(), "POST", "http://:secret@"+s.page+"/jobs/"+job.name, strings.NewReader(command))
	if err != nil {
		return err
	}
	answer, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
	if err != nil {
		return fmt.Errorf("the job %s: %w", job.name, err)
	}
	defer answer.Body.Close()
	var output bytes.Buffer
	if _, err = output.ReadFrom(answer.Body); err != nil || answer.StatusCode != http.StatusOK || output.Len() != job.output {
		return fmt.Errorf("the job %s returns status %d and %d bytes, want %d: %.200q (%v)", job.name, answer.StatusCode, output.Len(), job.output, &output, err)
	}
	return nil
}

// TestLargeRunners runs the release's examples/runners, built against the checkout. Its own limit for a command and
// its output is 16 KiB, and each job is stored, so the store and the pool get the most that it accepts.
func TestLargeRunners(t *testing.T) {
	must(t, os.WriteFile("runners.json", []byte(`{"run": "compat", "store": "fleet.db", "groups": {
		"batch": {"image": "v1", "max": 2, "jobsPerRunner": 10, "pool": {"maxJobSeconds": 600}}}}`), 0o600))
	t.Cleanup(func() { // this ends the machines, which may write new files until then
		await(t, "the machines are removed", func() bool { return os.RemoveAll("fleet.db.machines") == nil })
	})
	r := startRunners(t, *newExample, "127.0.0.1:0")
	defer r.kill()
	const jobs = 20
	text := strings.Repeat("x", 16000)
	for i := range jobs {
		r.submit(fmt.Sprint("job-", i), "echo "+text)
	}
	for i := range jobs {
		await(t, "the job is known", func() bool {
			code, _, _ := r.try("GET", fmt.Sprint("/groups/batch/jobs/job-", i), "", asUser)
			return code == http.StatusOK
		})
		r.awaitJob(fmt.Sprint("job-", i), `{"state": "finished", "exit": 0, "output": "`+text+`\n"}`)
	}
}

func variables(prefix string, n int) map[string]string {
	all := map[string]string{}
	for i := range n {
		all[fmt.Sprint(prefix, "_", i)] = fmt.Sprintf("%s's value %020d", prefix, i)
	}
	return all
}

// manySecrets returns 200 variables of the usual size, and one of 32 KiB, such as a bundle of certificates.
func manySecrets(prefix string) map[string]string {
	all := variables(prefix, 200)
	all[prefix+"_BUNDLE"] = strings.Repeat("bundle+/", 4<<10)
	return all
}

// longEnv and longArguments travel in the user data, and use most of the 10 KiB that the releases allow there.
func longEnv() map[string]string { return variables("ENV", 40) }

func longArguments() (arguments []string) {
	for i := range 100 {
		arguments = append(arguments, fmt.Sprintf("--input=part %d", i))
	}
	return arguments
}

// witness returns a command that writes its variables and the long arguments to a file, and then stays.
func witness(file string) []string {
	return append([]string{"sh", "-c", `{ env; printf '%s\n' "$@"; } >"$0.draft" && mv "$0.draft" "$0" && exec sleep 900`, file}, longArguments()...)
}

// expectWitnessed waits for the file of a witness, which must have got all arguments and variables.
func expectWitnessed(t *testing.T, file string, given ...map[string]string) {
	t.Helper()
	await(t, "the command with large inputs runs", func() bool { return readIfExists(t, file) != "" })
	seen := "\n" + string(read(t, file))
	if !strings.HasSuffix(seen, "\n"+strings.Join(longArguments(), "\n")+"\n") {
		t.Error("the command has not got all its arguments")
	}
	for _, some := range given {
		for name, value := range some {
			if !strings.Contains(seen, "\n"+name+"="+value+"\n") {
				t.Fatalf("the command has not got %s as it was written", name)
			}
		}
	}
}

// workshop has the server, the backend and the store with which the programs of the manual begin.
type workshop struct {
	t       *testing.T
	dir     string
	server  server.Server
	backend *phonehome.Backend
	store   p.Store
}

func newWorkshop(t *testing.T) *workshop {
	w := &workshop{t: t, dir: t.TempDir(), server: server.Server{Password: "secret"}}
	w.server.Addr, w.server.PageAddr = twoAddresses(t)
	home, tlsConfig, err := phonehome.OpenIdentity(w.dir+"/identity", "https://"+w.server.Addr+"/home", false)
	must(t, err)
	home.Interval, w.server.TLS = time.Second, tlsConfig
	provider, err := localmachine.New(localmachine.Config{Dir: w.dir + "/machines", Script: home.Script})
	must(t, err)
	w.backend, err = phonehome.New(provider, home)
	must(t, err)
	store, err := boltstore.Open(w.dir + "/fleet.db")
	must(t, err)
	w.store = store
	t.Cleanup(func() {
		must(t, store.Close())
		if t.Failed() {
			logs, err := filepath.Glob(w.dir + "/machines/*/home/log")
			must(t, err)
			for _, log := range logs {
				t.Logf("%s:\n%.2000s", log, readIfExists(t, log))
			}
		}
		// A local machine ends once its directory is gone, and may write to it until then.
		await(t, "the machines are removed", func() bool { return os.RemoveAll(w.dir+"/machines") == nil })
	})
	return w
}

// serve runs the service until the end of the test.
func (w *workshop) serve(controller *p.Controller, machines http.Handler) {
	ended := make(chan error, 1)
	go func() { ended <- w.server.Run(w.t.Context(), controller, machines, status.Handler(controller)) }()
	w.t.Cleanup(func() {
		if err := <-ended; !errors.Is(err, context.Canceled) {
			must(w.t, err)
		}
	})
}

// oneJob is a job system whose only job waits until an agent has written a file.
type oneJob struct {
	t         *testing.T
	file      string
	variables map[string]string
	enrolled  sync.Map
}

func (s *oneJob) Survey(context.Context) (agents.Survey, error) {
	survey, state := agents.Survey{Waiting: 1, Agents: map[string]agents.State{}}, agents.Offline
	if readIfExists(s.t, s.file) != "" {
		survey.Waiting, state = 0, agents.Busy
	}
	for name := range s.enrolled.Range {
		survey.Agents[name.(string)] = state
	}
	return survey, nil
}

func (s *oneJob) Enroll(_ context.Context, name string) (map[string]string, error) {
	s.enrolled.Store(name, true)
	return s.variables, nil
}

func (*oneJob) Drain(context.Context, string) error { return p.ErrStillWorking }

func (s *oneJob) Remove(_ context.Context, name string) error { s.enrolled.Delete(name); return nil }

// TestFirstScaler is the first scaler of the manual. Both builds run it, so it asks for nothing that the release could not do.
func TestFirstScaler(t *testing.T) {
	w := newWorkshop(t)
	env, secrets := longEnv(), manySecrets("SECRET")
	system := &oneJob{t: t, file: w.dir + "/seen", variables: manySecrets("ENROLLED")}
	command := witness(system.file)

	scaler, err := agents.New(agents.Config{Group: "ci", System: system, Max: 500, MaxJobTime: 30 * time.Hour, Interval: time.Second})
	must(t, err)
	must(t, scaler.SetSecrets(secrets))
	group := p.NodeGroupSpec{GroupID: "ci", Boot: agents.Boot(command[0], command[1:]...)}
	maps.Copy(group.Boot.Env, env)
	controller, err := p.NewController(server.Safe(scaler.Configure(p.ControllerConfig{
		Backend: w.backend, Store: w.store, Shape: p.ClusterShape{RunID: "ci", Groups: []p.NodeGroupSpec{group}},
	})))
	must(t, err)
	w.serve(controller, server.Machines(phonehome.Backends{w.backend}, scaler))

	expectWitnessed(t, system.file, env, secrets, system.variables)
	await(t, "the scaler sees the job", func() bool { return scaler.Stats().Busy == 1 })
}
