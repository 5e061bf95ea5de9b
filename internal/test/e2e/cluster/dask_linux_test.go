//go:build proof

// This file tests the example dask, whose workers need a scheduler.

package cluster

import (
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDaskScalesFromZeroAndSurvivesANewScheduler(t *testing.T) {
	long(t, []string{"dask"}, func(l *lab) {
		submit := func(scheduler machine, jobs ...string) *exec.Cmd {
			return start(l.T, "client", append([]string{debianPython, path("jobs.py"), "dask", scheduler.host()}, jobs...)...)
		}
		l.intercept("dask")
		l.writeExample("dask", "max: 4", "max: 2", "idleTime: 10m", "idleTime: 20s")
		l.do("check")
		l.startService()

		l.Log("The workers go from zero to two, and back.")
		scheduler := l.awaitHead("scheduler")
		l.settle(1)
		client := submit(scheduler, "a", "b")
		first, second := l.awaitBegun("a", 1), l.awaitBegun("b", 1)
		require.NotEqual(l, first, second)
		l.finish("a")
		l.finish("b")
		awaitSuccess(l.T, "the client", client)
		l.settle(1, first, second)

		// The client fetches no result before it has both, so that of the first task has to move to the other worker.
		l.Log("A worker is drained during a task. It finishes that, and hands the result over.")
		client = submit(scheduler, "c", "d")
		first, second = l.awaitBegun("c", 1), l.awaitBegun("d", 1)
		require.NotEqual(l, first, second)
		l.drain(first)
		time.Sleep(aftermath)
		l.finish("c")
		l.awaitGone(first)
		l.finish("d")
		awaitSuccess(l.T, "the client", client)

		l.Log("The scheduler is replaced during a task. Dask forgets that task, so its client submits it again.")
		client = submit(scheduler, "e")
		worker := l.awaitBegun("e", 1)
		l.do("drain", "-force", scheduler.slot) // a plain drain would wait for the task
		scheduler = l.awaitHead("scheduler", scheduler)
		require.NoError(l, client.Process.Kill())
		await(l.T, "the worker has started again, or is gone", func() error {
			return unless(!worker.isBilled() || slices.Contains(restartsAmong(l.starts(), 0), worker), "it still runs")
		})
		submit(scheduler, "e")
		l.awaitBegun("e", 2)

		l.Log("A teardown keeps the scheduler until that task has ended.")
		l.tearDown("Dask", func() {
			l.awaitTeardownWaits()
			time.Sleep(aftermath)
			require.Equal(l, "ok", run(l.T, "curl", "-fsS", "http://"+scheduler.host()+":8787/health"))
			l.finish("e")
		})
		l.judgeJobs("Dask", 1, "a", "b", "c", "d", "e")
	})
}
