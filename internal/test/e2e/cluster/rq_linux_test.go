//go:build proof

// This file tests the example rq-redis, whose workers need a broker in the same file.

package cluster

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRQKeepsItsJobsThroughTheTroubleOfItsBroker(t *testing.T) {
	isolated(t, []string{"redis-server", "redis-cli", "rq"}, func(l *lab) {
		submit := func(broker machine, jobs ...string) {
			run(l.T, append([]string{debianPython, path("jobs.py"), "rq", broker.host()}, jobs...)...)
		}
		l.intercept("redis-server")
		l.intercept("rq")
		l.writeExample("rq-redis", "max: 4", "max: 2")
		write(l.T, path("rq-redis-worker/jobs.py"), read(l.T, path("jobs.py")))
		l.do("check")
		l.startService()

		l.Log("The workers start from zero.")
		broker := l.awaitHead("broker")
		l.settle(1)
		submit(broker, "a", "b", "c")
		first, second := l.awaitBegun("a", 1), l.awaitBegun("b", 1)

		l.Log("Redis is killed. One job ends without it, one outlasts the outage, and one waits on its disk.")
		l.keepDown("redis-server", func() {
			l.signal(broker, "redis-server", syscall.SIGKILL)
			l.finish("a")
			l.awaitExit(first, "rq")
			require.Contains(l, l.logOf(first), "ConnectionError")
		})
		l.awaitRestart(broker, first)
		require.Equal(l, first, l.awaitBegun("c", 1))
		l.finish("b")
		l.awaitLog(second, "Job OK (b)")
		require.Equal(l, 3, l.rented(), "the restart has cost a machine")

		l.Log("The broker is replaced during a job, whose worker exits before it. The next job goes to the new broker.")
		l.do("drain", "-force", broker.slot)
		broker = l.awaitHead("broker", broker)
		submit(broker, "d")
		last := l.awaitBegun("d", 1)
		await(l.T, "the worker has left its job behind", func() error {
			count := run(l.T, "pgrep", "--count", "--ns", l.pidOf(first), "--nslist", "net", "--exact", "rq")
			return unless(count == "1", "RQ has %s processes", count)
		})
		time.Sleep(aftermath)
		l.finish("c")

		l.Log("A teardown keeps the broker until the last job has stored its result.")
		l.tearDown("RQ", func() {
			l.awaitLog(last, "Warm shut down requested")
			time.Sleep(aftermath)
			l.finish("d")
		})
		require.Contains(l, l.logOf(last), "Job OK (d)") // RQ logs this once Redis has the result
		l.judgeJobs("RQ", 0, "a", "b", "c", "d")
	})
}
