// This file runs the examples of provisiond for plain queues, with real servers and workers.

package jobsystems

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents/agentstest"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/internal/test/verify"
)

const examples = "../../../../cmd/provisiond/examples"

// workQueue is a kind of queue in Redis.
type workQueue struct {
	example   string   // the name of its file in examples
	group     string   // of its workers
	edits     []string // of that file, in pairs
	submitter string   // a program in testdata/queues
	list      string   // the key of the waiting jobs
	farewell  string   // what a worker logs at SIGTERM, in lower case
}

var (
	rq     = workQueue{example: "rq", group: "default", submitter: "enqueue.py", list: "rq:queue:default", farewell: "warm shut down requested"}
	celery = workQueue{example: "celery", group: "workers", submitter: "tasks.py", list: "celery", farewell: "warm shutdown"}
)

func TestQueueOfRQ(t *testing.T) {
	needPrograms(t, "redis-server", "rq")
	withBinary(t, rq.story)
}

// The service sees only a length here, with neither a list nor a probe.
func TestQueueOfRQWithoutItsList(t *testing.T) {
	needPrograms(t, "redis-server", "rq")
	length := rq
	length.edits = []string{"[./rq.sh, survey]", `[redis-cli, -e, llen, "rq:queue:default"]`, "remove: [./rq.sh, remove]", ""}
	withBinary(t, length.story)
}

func TestQueueOfCelery(t *testing.T) {
	skipInShortForm(t)
	needPrograms(t, "redis-server", "celery")
	withBinary(t, celery.story)
}

func skipInShortForm(t *testing.T) {
	if testing.Short() {
		t.Skip("it needs testdata/queues/packages-full")
	}
}

func needPrograms(t *testing.T, programs ...string) {
	for _, program := range append(programs, "ip", "curl") {
		_, err := exec.LookPath(program)
		require.NoError(t, err, "install Debian's packages in testdata/queues/packages, and for the full form those in packages-full")
	}
}

// copyExample copies the file of an example with some edits, and its script if it has one.
func copyExample(t *testing.T, name string, edits ...string) {
	for _, file := range must(filepath.Glob(filepath.Join(examples, name+".*"))) {
		text := string(must(os.ReadFile(file)))
		for i := 0; i < len(edits) && filepath.Ext(file) == ".yaml"; i += 2 {
			require.Contains(t, text, edits[i])
			text = strings.Replace(text, edits[i], edits[i+1], 1)
		}
		write(t, filepath.Base(file), text)
	}
}

// writeWorker writes a version of the files of an example's workers, with the jobs of the tests. It returns the edit of
// the example that adds a setup. A job reads its version from what that setup has built.
func (q workQueue) writeWorker(t *testing.T, version string) (edit []string) {
	dir := q.example + "-worker"
	require.NoError(t, os.RemoveAll(path(dir)))
	require.NoError(t, os.CopyFS(path(dir), os.DirFS(filepath.Join(examples, dir))))
	for _, file := range []string{"job.py", q.submitter} {
		write(t, dir+"/"+file, read(t, "app/"+file))
	}
	write(t, dir+"/version.in", fmt.Sprintf("VERSION = %q\n", version))
	return []string{"    jobs:", "    setup: cp version.in version.py\n    jobs:"}
}

// startRedis starts a server on the loopback address of the test's own network.
func startRedis(t *testing.T) {
	t.Setenv("PATH", "/usr/bin:"+os.Getenv("PATH")) // another Python would not find Debian's packages
	require.NoError(t, os.Mkdir(path("ended"), 0o755))
	require.NoError(t, os.CopyFS(path("app"), os.DirFS("testdata/queues")))
	write(t, "app/celery_probe.py", string(must(os.ReadFile(examples+"/celery-worker/celery_probe.py"))))
	write(t, "app/version.py", `VERSION = "v1"`) // for workers without a machine
	t.Cleanup(start(t, "redis", nil, "redis-server", "--bind", "127.0.0.1", "--save", "", "--dir", path()))
	await(t, "Redis answers", func() bool { return exec.Command("redis-cli", "-e", "ping").Run() == nil })
}

// submit queues jobs by their names. The options of testdata/queues/job.py may come first.
func (q workQueue) submit(t *testing.T, arguments ...string) {
	run(t, append([]string{"env", "CELERY_BROKER_URL=redis://127.0.0.1", "python3", path("app", q.submitter)}, arguments...)...)
}

func (q workQueue) length(t *testing.T) int {
	return must(strconv.Atoi(run(t, "redis-cli", "-e", "llen", q.list)))
}

// queueJob is a job that has begun.
type queueJob struct{ name, version, agent, home string }

// runningJobs returns the jobs that have begun, and that the test has not let finish.
func runningJobs(t *testing.T) (jobs []queueJob) {
	for _, file := range must(os.ReadDir(path("began"))) {
		if fields := strings.Fields(read(t, "began/"+file.Name())); len(fields) >= 3 && !exists(path("finish", file.Name())) {
			jobs = append(jobs, queueJob{file.Name(), fields[0], fields[1], fields[2]})
		}
	}
	return jobs
}

// signaled returns the running jobs whose workers have got SIGTERM.
func (q workQueue) signaled(t *testing.T) []queueJob {
	return slices.DeleteFunc(runningJobs(t), func(job queueJob) bool {
		log, err := os.ReadFile(filepath.Join(job.home, "log"))
		require.NoError(t, err, "the machine of the job %s is gone", job.name)
		return !strings.Contains(strings.ToLower(string(log)), q.farewell)
	})
}

func localMachines(q workQueue) int {
	return len(must(filepath.Glob(path(q.example+".state", "machines", "here", "*"))))
}

// story keeps the queue full during a rollout. A job ends only after its worker has got SIGTERM, so the
// rollout ends only if busy workers get that signal, and if their machines stay until they have finished.
func (q workQueue) story(t *testing.T) {
	workers := 2
	if testing.Short() { // after the restart, the rollout would wait up to a minute before it turns to a second one
		workers = 1
	}
	startRedis(t)
	d := &daemon{t: t, name: q.example}
	writeVersion := func(version string) {
		copyExample(t, q.example, slices.Concat([]string{`8443"}`, `8443", interval: 1s}`, "max: 4, idleTime: 10m", fmt.Sprintf("max: %d, idleTime: 5s", workers)},
			q.writeWorker(t, version), q.edits)...)
	}
	var jobs []string
	for i := range 20 {
		jobs = append(jobs, fmt.Sprint("job-", i))
	}

	t.Log("It scales from zero.")
	writeVersion("v1")
	require.Contains(t, d.do("check"), "without drain, the worker must finish its job at SIGTERM")
	d.run()
	require.Zero(t, localMachines(q))
	q.submit(t, jobs...)
	await(t, "each worker has a job", func() bool { return len(runningJobs(t)) == workers })
	old := runningJobs(t)

	t.Log("New files begin a rollout, and the service is killed while a worker finishes its job.")
	writeVersion("v2")
	d.do("reload", q.group)
	await(t, "a busy worker has got SIGTERM", func() bool { return len(q.signaled(t)) > 0 })
	d.service.kill()
	d.run()
	d.awaitStatus(q.signaled(t)[0].agent + " .*being deleted")

	t.Log("The rollout ends, although the queue stays full.")
	var finishedAfterSignal []queueJob
	await(t, "only new workers are left", func() bool {
		for _, job := range q.signaled(t) {
			finish(t, job.name)
			finishedAfterSignal = append(finishedAfterSignal, job)
		}
		running := runningJobs(t)
		return len(running) == workers && localMachines(q) == workers && !slices.ContainsFunc(running, func(job queueJob) bool { return job.version != "v2" })
	})
	require.Subset(t, finishedAfterSignal, old)
	require.Positive(t, q.length(t))

	t.Log("The queue empties, and the group goes to zero.")
	finish(t, jobs...)
	await(t, "no job waits and no machine is left", func() bool { return q.length(t) == 0 && localMachines(q) == 0 })
	assert.Empty(t, run(t, "redis-cli", "-e", "smembers", "rq:workers"))
	d.tearDown(func(*process) {})

	once, onOld := 0, 0
	for _, job := range jobs {
		began, ended := read(t, "began/"+job), read(t, "ended/"+job)
		if assert.Equal(t, [2]int{1, 1}, [2]int{strings.Count(began, "\n"), strings.Count(ended, "\n")}, "starts and ends of %s", job) {
			once++
		}
		onOld += strings.Count("\n"+began, "\nv1 ")
	}
	verify.Exactly(t, "jobs that ran exactly once", once, len(jobs))
	verify.AtLeast(t, "jobs that were finished after SIGTERM", len(finishedAfterSignal), workers)
	verify.Exactly(t, "jobs that old workers began after SIGTERM", onOld-workers, 0)
}

func TestQueueOfRQFollowsTheRules(t *testing.T) {
	checkRQ(t, commandprovisioning.SystemConfig{Group: "default", Dir: examples, Survey: []string{"./rq.sh", "survey"}, Remove: []string{"./rq.sh", "remove"}})
}

func TestQueueOfRQFollowsTheRulesWithoutItsList(t *testing.T) {
	checkRQ(t, commandprovisioning.SystemConfig{Survey: []string{"redis-cli", "-e", "llen", rq.list}})
}

func checkRQ(t *testing.T, config commandprovisioning.SystemConfig) {
	needPrograms(t, "redis-server", "rq")
	isolated(t, func(t *testing.T) {
		startRedis(t)
		workers, submitted := make(map[string]*process), 0
		require.NoError(t, agentstest.Check(t.Context(), agentstest.Subject{System: must(commandprovisioning.NewSystem(config)),
			Start: func(_ context.Context, name string, _ map[string]string) (func(), error) {
				workers[name] = startRQWorker(t, name)
				return func() {
					if !workers[name].hasEnded() {
						workers[name].kill()
					}
				}, nil
			},
			Terminate: func(_ context.Context, name string) (<-chan struct{}, error) {
				await(t, "the job has begun", func() bool { return len(runningJobs(t)) > 0 })
				return workers[name].ended, workers[name].cmd.Process.Signal(syscall.SIGTERM)
			},
			Submit: func(context.Context) (func(), error) {
				submitted++
				job := fmt.Sprint("job-", submitted)
				rq.submit(t, job)
				return func() {
					run(t, "redis-cli", "-e", "lrem", rq.list, "0", job)
					finish(t, job)
				}, nil
			}}))
	})
}

func startRQWorker(t *testing.T, name string) *process {
	return startWorker(t, name, "rq", "worker", "--url", "redis://127.0.0.1", "--name", name)
}

// startWorker starts a worker without a machine, in the directory of the test and in a process group of its own.
func startWorker(t *testing.T, name string, command ...string) *process {
	p := &process{t: t, log: name + ".log", cmd: exec.Command(command[0], command[1:]...), ended: make(chan struct{})}
	p.cmd.Dir, p.cmd.SysProcAttr = path(), &syscall.SysProcAttr{Setpgid: true}
	file := must(os.Create(path(p.log)))
	defer file.Close()
	p.cmd.Env = append(os.Environ(), "AGENT_NAME="+name, "PHONEHOME=none", "PYTHONPATH="+path("app"))
	p.cmd.Stdout, p.cmd.Stderr = file, file
	require.NoError(t, p.cmd.Start())
	go func() {
		defer close(p.ended)
		p.cmd.Wait() // the check kills some workers
	}()
	return p
}

func TestQueueInPrometheus(t *testing.T) {
	skipInShortForm(t)
	needPrograms(t, "prometheus", "jq")
	withBinary(t, func(t *testing.T) {
		exporter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, "jobs_waiting{queue=\"render\"} 25\njobs_waiting{queue=\"mail\"} 0\n")
		}))
		defer exporter.Close()
		write(t, "scrape.yml", fmt.Sprintf("scrape_configs: [{job_name: queues, scrape_interval: 1s, static_configs: [{targets: [%q]}]}]", exporter.Listener.Addr()))
		stop := start(t, "prometheus", nil, "prometheus", "--config.file", path("scrape.yml"), "--storage.tsdb.path", path("tsdb"), "--web.listen-address", "127.0.0.1:9090")
		d := &daemon{t: t, name: "prometheus"}
		const query = `sum(jobs_waiting{queue="render"}) / 10`
		expect := func(other, want string) {
			t.Helper()
			copyExample(t, "prometheus", query, other, "hetzner: {tokenFile: hcloud-token, sshKey: ops}", "local: {}", "fleet.example.com", "127.0.0.1")
			await(t, fmt.Sprintf("the check of %s says %q", other, want), func() bool {
				out, err := d.command("check").CombinedOutput()
				return strings.Contains(string(out), want) && (err == nil) == strings.HasPrefix(want, "waiting jobs")
			})
		}
		expect(query, "waiting jobs: 3\n")
		expect(`jobs_waiting{queue="mail"}`, "waiting jobs: 0\n")
		expect("scalar(sum(jobs_waiting))", "waiting jobs: 25\n")
		expect("sum(misspelled)", "the query must have one value, but has a vector of 0")
		expect("jobs_waiting", "the query must have one value, but has a vector of 2")
		expect("scalar(misspelled)", `the output is "NaN"`)
		expect("sum(", "parse error")
		exporter.Close()
		expect(query, "but has a vector of 0")
		stop()
		expect(query, "Failed to connect")
	})
}
