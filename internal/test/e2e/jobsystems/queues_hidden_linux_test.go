// This file checks that the examples for RQ and Celery count the jobs that the length of their list hides: those
// with a priority, with a delay, and of a lost machine. See https://github.com/rq/rq/issues/2015 and
// https://github.com/danihodovic/celery-exporter/issues/272.

package jobsystems

import (
	"encoding/json"
	"fmt"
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

	"github.com/swactor/provisioning/internal/test/verify"
)

const (
	rqRunning       = "rq:wip:default"
	rqCleaningLock  = "rq:clean_registries:default"
	rqSchedulerLock = "rq:scheduler-lock:default"
	celeryRunning   = "unacked_index"
)

func redis(t *testing.T, command ...string) string {
	t.Helper()
	return run(t, append([]string{"redis-cli", "-e"}, command...)...)
}

// backdate moves each time in a sorted set an hour into the past. That saves the wait for a timeout.
func backdate(t *testing.T, key string) {
	entries := strings.Fields(redis(t, "zrange", key, "0", "-1"))
	require.NotEmpty(t, entries, key)
	for _, entry := range entries {
		redis(t, "zincrby", key, "-3601", entry)
	}
}

func awaitBegun(t *testing.T, job string, times int) {
	t.Helper()
	await(t, fmt.Sprintf("the job %s has begun %d times", job, times), func() bool {
		return exists(path("began", job)) && strings.Count(read(t, "began/"+job), "\n") == times
	})
}

func killWithItsGroup(t *testing.T, worker *process) {
	require.NoError(t, syscall.Kill(-worker.cmd.Process.Pid, syscall.SIGKILL))
	<-worker.ended
}

func TestQueueOfRQCountsWhatANewWorkerWouldStart(t *testing.T) {
	needPrograms(t, "redis-server", "rq")
	isolated(t, func(t *testing.T) {
		startRedis(t)
		expect := func(want int, queues, reason string) {
			t.Helper()
			var survey struct{ Waiting int }
			require.NoError(t, json.Unmarshal([]byte(run(t, "env", "AGENT_GROUP=default", "RQ_QUEUES="+queues, examples+"/rq.sh", "survey")), &survey))
			assert.Equal(t, want, survey.Waiting, reason)
		}

		rq.submit(t, "--retry", "retried")
		rq.submit(t, "given-up")
		first, second := startRQWorker(t, "first"), startRQWorker(t, "second")
		awaitBegun(t, "retried", 1)
		awaitBegun(t, "given-up", 1)
		killWithItsGroup(t, first)
		killWithItsGroup(t, second)
		redis(t, "zadd", rqRunning, "1", "deleted")
		backdate(t, rqRunning)
		redis(t, "set", rqCleaningLock, "1")
		expect(0, "", "a new worker would not get the lock")
		redis(t, "del", rqCleaningLock)
		expect(1, "", "of the lost jobs, only one has retries left")
		for entry := range strings.FieldsSeq(redis(t, "zrange", rqRunning, "0", "-1")) {
			redis(t, "zadd", rqRunning, "+inf", entry)
		}
		expect(0, "", "a job with a heartbeat is not lost")

		rq.submit(t, "--delay=3600", "later")
		expect(0, "", "the scheduled job is not due")
		rq.submit(t, "--delay=-1", "due", "expired")
		redis(t, "del", "rq:job:expired")
		expect(1, "", "one scheduled job is due, and still exists")
		redis(t, "set", rqSchedulerLock, "1")
		expect(0, "", "a new worker would not get the scheduler")
		redis(t, "del", rqSchedulerLock)

		rq.submit(t, "--priority=1", "urgent")
		rq.submit(t, "--priority=1", "--delay=-1", "urgent-and-due")
		expect(1, "", "the group does not serve the queue high")
		expect(3, "high default", "the group serves both queues")
	})
}

func TestQueueOfCeleryCountsWhatANewWorkerWouldStart(t *testing.T) {
	skipInShortForm(t)
	needPrograms(t, "redis-server", "celery")
	isolated(t, func(t *testing.T) {
		startRedis(t)
		expect := func(want int, queue, reason string) {
			t.Helper()
			assert.Equal(t, strconv.Itoa(want), run(t, examples+"/celery.sh", queue), reason)
		}

		celery.submit(t, "--delay=86400", "held")
		celery.submit(t, "--retry", "retried")
		worker := startWorker(t, "worker", "celery", "-A", "tasks", "-b", "redis://127.0.0.1", "worker", "--concurrency=1")
		awaitBegun(t, "retried", 1)
		killWithItsGroup(t, worker)
		require.Equal(t, "2", redis(t, "zcard", celeryRunning))
		expect(0, "celery", "the visibility timeout has not passed")
		backdate(t, celeryRunning)
		expect(1, "celery", "of the lost tasks, only one is due")
		expect(0, "mail", "the lost tasks belong to another queue")

		for i, priority := range []string{"0", "3", "5", "9"} {
			celery.submit(t, "--queue=mail", "--priority="+priority, "mail-"+priority)
			expect(i+1, "mail", "the priority "+priority)
		}
		redis(t, "rename", "mail\x06\x169", "mail:9")
		expect(4, "mail", "the separator is a colon")
		redis(t, "lpush", "mail", "no JSON")
		expect(5, "mail", "a worker has to discard the unreadable message")

		for _, zone := range []string{"0", "5.75", "-9.5"} {
			queue := "zone" + zone
			celery.submit(t, "--queue="+queue, "--zone="+zone, "--delay=600", "later")
			expect(0, queue, "it is not due in the zone "+zone)
			celery.submit(t, "--queue="+queue, "--zone="+zone, "--delay=-1", "due")
			expect(1, queue, "it is due in the zone "+zone)
		}

		// The script reads a list in pages, and stops reading once enough tasks are due.
		repeat := func(times int, message string) {
			redis(t, "eval", `for _ = 1, ARGV[1] do redis.call("rpush", "long", ARGV[2]) end`, "0", strconv.Itoa(times), message)
		}
		due, later := redis(t, "lindex", "zone0", "0"), redis(t, "lindex", "zone0", "1")
		repeat(2500, later)
		expect(0, "long", "none is due")
		repeat(3000, due)
		expect(3000, "long", "those that are due come last")
	})
}

func TestQueueOfRQRunsHiddenJobsFromZero(t *testing.T) {
	skipInShortForm(t)
	needPrograms(t, "redis-server", "rq", "pgrep")
	withBinary(t, func(t *testing.T) {
		t.Setenv("RQ_QUEUES", "high default")
		withPriorities := rq
		withPriorities.edits = []string{"./start.sh default", "./start.sh high default"}
		withPriorities.runHiddenJobs(t, func() {
			backdate(t, rqRunning)
			redis(t, "del", rqCleaningLock, rqSchedulerLock)
		})
	})
}

func TestQueueOfCeleryRunsHiddenJobsFromZero(t *testing.T) {
	skipInShortForm(t)
	needPrograms(t, "redis-server", "celery", "pgrep")
	withBinary(t, func(t *testing.T) { celery.runHiddenJobs(t, func() { backdate(t, celeryRunning) }) })
}

// runHiddenJobs lets each kind of job find the group without a machine. A job for tomorrow waits all the while, and
// must rent nothing. passTimeouts ends the waits after which the job system takes a job for lost.
func (q workQueue) runHiddenJobs(t *testing.T, passTimeouts func()) {
	startRedis(t)
	d := &daemon{t: t, name: q.example}
	copyExample(t, q.example, slices.Concat([]string{`8443"}`, `8443", interval: 1s}`, "idleTime: 10m", "idleTime: 5s"}, q.writeWorker(t, "v1"), q.edits)...)
	assert.NotContains(t, d.do("check", "-strict"), "WARN")
	d.run()
	rented := func() int { return strings.Count(d.service.output(), " MachineRented ") }
	awaitZero := func() {
		t.Helper()
		await(t, "no machine is left", func() bool { return localMachines(q) == 0 })
		require.Contains(t, d.do("check"), "waiting jobs: 0")
	}

	t.Log("A job with a priority rents a machine, and the status shows that it works.")
	q.submit(t, "--delay=86400", "tomorrow")
	q.submit(t, "--priority=5", "urgent")
	awaitBegun(t, "urgent", 1)
	d.awaitStatus(runningJobs(t)[0].agent + " .*busy")
	finish(t, "urgent")
	awaitZero()

	t.Log("A delayed job rents a machine once it is due.")
	q.submit(t, "--delay=5", "--retry", "delayed")
	awaitBegun(t, "delayed", 1)
	verify.Exactly(t, "machines for two jobs beside a job for tomorrow", rented(), 2)

	t.Log("Its machine is lost, and it runs again on a new machine.")
	require.NoError(t, d.service.cmd.Process.Signal(syscall.SIGSTOP)) // so that no worker starts before the timeouts have passed
	for _, machine := range must(filepath.Glob(path(q.example+".state", "machines", "here", "*"))) {
		require.NoError(t, os.Rename(machine, path("lost")))
		require.NoError(t, os.Remove(path("lost", "boot"))) // localmachine then kills all its processes
	}
	await(t, "the worker is dead", func() bool { return exec.Command("pgrep", "-x", q.example).Run() != nil })
	passTimeouts()
	require.NoError(t, d.service.cmd.Process.Signal(syscall.SIGCONT))
	awaitBegun(t, "delayed", 2)
	finish(t, "delayed")
	awaitZero()
	d.tearDown(func(*process) {})

	assert.NoFileExists(t, path("began", "tomorrow"))
	ended := strings.Count(read(t, "ended/urgent")+read(t, "ended/delayed"), "\n")
	verify.Exactly(t, "jobs that ran to their end", ended, 2)
}

// startScriptOf runs the command of an example's workers, without a machine.
func startScriptOf(t *testing.T, example, name string) *process {
	t.Setenv("SWACTOR_HOSTS_BROKER", "127.0.0.1")
	t.Setenv("RQ_REDIS_URL", "redis://127.0.0.1")
	return startWorker(t, name, must(filepath.Abs(filepath.Join(examples, example+"-worker", "start.sh"))), "default")
}

// An idle worker waits for its scheduler in its signal handler, while Redis still hands it the next job. That job is lost.
func TestQueueOfRQStopsTheSchedulerBeforeItsWorker(t *testing.T) {
	needPrograms(t, "redis-server", "rq", "pgrep")
	isolated(t, func(t *testing.T) {
		startRedis(t)
		for _, example := range []string{"rq", "rq-redis"} {
			shell := startScriptOf(t, example, example)
			shell.awaitOutput("Scheduler for default started")
			await(t, "the worker has had its scheduler for a while", func() bool {
				return exec.Command("pgrep", "--older", "2", "--parent", redis(t, "hget", "rq:worker:"+example, "pid")).Run() == nil
			})
			require.NoError(t, shell.cmd.Process.Signal(syscall.SIGTERM))
			assert.Zero(t, shell.wait(), example)
			assert.Regexp(t, "(?is)Scheduler stopping.*"+rq.farewell, shell.output())
		}
	})
}

// The script of rq-redis waits for the processes that its worker leaves behind. A scheduler would never end by itself,
// so the worker would not start again.
func TestQueueOfRQWithABrokerEndsTheSchedulerOfAKilledWorker(t *testing.T) {
	needPrograms(t, "redis-server", "rq")
	isolated(t, func(t *testing.T) {
		startRedis(t)
		shell := startScriptOf(t, "rq-redis", "worker")
		rq.submit(t, "--delay=1", "delayed")
		awaitBegun(t, "delayed", 1)

		require.NoError(t, syscall.Kill(must(strconv.Atoi(redis(t, "hget", "rq:worker:worker", "pid"))), syscall.SIGKILL))
		await(t, "the scheduler has stopped", func() bool { return redis(t, "exists", rqSchedulerLock) == "0" })
		require.False(t, shell.hasEnded(), "the script has to wait for the job")
		finish(t, "delayed")
		assert.Equal(t, 128+int(syscall.SIGKILL), shell.wait())
		assert.FileExists(t, path("ended", "delayed"))
	})
}
