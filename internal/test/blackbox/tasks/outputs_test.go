// This file tests the outputs of a task, and machines that are kept for its next run (M20).

package tasks

import (
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// withJob plays a story with two shares, and with two ranks. Unless it says otherwise, they succeed after two minutes.
func withJob(t *testing.T, task members.Task, story func(*world)) {
	for name, kind := range map[string]members.Membership{"shares": "", "gang": members.Gang} {
		t.Run(name, func(t *testing.T) {
			withPrograms(t, func(w *world) {
				task.Outputs = filepath.Join(t.TempDir(), "results")
				w.addTask(2, kind, task)
				w.setProgram("g", "v1", "check")
				w.exit = func(m *machine) (int, bool) { return 0, m.age() >= 2*minute }
				story(w)
			})
		})
	}
}

// delivered counts the files of the task whose run, slot and name match a pattern.
func (w *world) delivered(pattern string) int {
	files, err := filepath.Glob(filepath.Join(w.groups[0].Task.Outputs, "g", pattern))
	require.NoError(w.t, err)
	return len(files)
}

func TestEveryEndDelivers(t *testing.T) {
	verify.Slow(t)
	for name, end := range map[string]struct {
		task   members.Task
		exit   int // of slot 0, unless it is negative
		act    func(*world)
		status int
	}{
		"the success of a leader": {task: members.Task{Leader: true}},
		"its failure":             {task: members.Task{Leader: true}, exit: 3, status: 3},
		"the deadline":            {exit: -1, status: 124},
		"a hang":                  {exit: -1, status: 124, act: func(w *world) { w.do(func() { w.healthy = func(*machine) bool { return false } }) }},
		"a drain and a restart": {exit: -1, status: 124, act: func(w *world) {
			_, err := w.c.Replace("g-1", "")
			require.NoError(w.t, err)
			w.pass(5 * second)
			w.restart()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			end.task.MaxDuration = 8 * minute
			withJob(t, end.task, func(w *world) {
				w.exit = func(m *machine) (int, bool) { return end.exit, end.exit >= 0 && m.is("g-0") && m.age() >= 2*minute }
				w.start()
				if w.pass(3 * minute); end.act != nil {
					end.act(w)
				}
				for i := 0; i < 100 && !w.result().Over; i++ {
					w.pass(5 * second)
				}
				assert.Equal(w.t, w.starts(), w.delivered("latest/*/v1-*"))
				w.pass(2 * minute)
				w.expect(end.status, len(w.machines), max(2, w.starts()))
			})
		})
	}
}

func TestAJobThatWasNeverHealthyDelivers(t *testing.T) {
	withJob(t, members.Task{MaxDuration: 3 * minute}, func(w *world) {
		w.setProgram("g", "v1", "broken")
		w.start()
		w.pass(5 * minute)
		w.expect(124, 2, 2)
		assert.Equal(w.t, 2, w.delivered("latest/*/v1-*"))
	})
}

func TestATeardownDelivers(t *testing.T) {
	withJob(t, members.Task{KeepFor: hour}, func(w *world) {
		w.start()
		w.pass(3 * minute)
		go func() { assert.NoError(w.t, w.c.Teardown(w.t.Context())) }()
		w.pass(2 * minute)
		assert.Empty(w.t, w.live(""))
		assert.Equal(w.t, 2, w.delivered("latest/*/v1-*"))
	})
}

func TestASuccessWaitsForItsOutputs(t *testing.T) {
	withJob(t, members.Task{MaxDuration: 6 * minute}, func(w *world) {
		dir := w.groups[0].Task.Outputs
		require.NoError(w.t, os.WriteFile(dir, nil, 0o600))
		w.start()
		w.pass(8 * minute)
		w.expectCall("cannot deliver its outputs")
		require.False(w.t, w.result().Over)
		require.NoError(w.t, os.Remove(dir))
		w.pass(2 * minute)
		w.expect(0, 2, 2)
		assert.DirExists(w.t, filepath.Join(w.result().Outputs, "1"))
	})
}

func TestADeadMachineIsNotAwaitedForEver(t *testing.T) {
	verify.Slow(t)
	withJob(t, members.Task{MaxDuration: 4 * minute}, func(w *world) {
		w.start()
		w.pass(3 * minute)
		w.do(func() { w.in("g-1").off = true })
		w.pass(16 * minute)
		w.expect(124, 2, 2)
	})
}

func TestKeptMachinesRunTheNextProgram(t *testing.T) {
	withJob(t, members.Task{KeepFor: 3 * minute}, func(w *world) {
		w.start()
		w.pass(5 * minute)
		require.NotZero(w.t, w.result().IdleUntil)
		w.deploy("v2", "check", minute)
		require.False(w.t, w.result().Over)
		w.deploy("v3", "check", 3*minute)
		require.NoError(w.t, members.Retry(w.t.Context(), w.c, "g"))
		w.pass(7 * minute)
		w.expectRan("g", "v1 v2 v3 v3", "v1 v2 v3 v3")
		w.expect(0, 2, 8)
		assert.Equal(w.t, [3]int{4, 8, 2}, [3]int{w.delivered("2*"), w.delivered("2*/*/v*"), w.delivered("latest/*/v*")})
	})
}

func TestARetryCompletesTheDirectory(t *testing.T) {
	withJob(t, members.Task{}, func(w *world) {
		w.exit = func(m *machine) (int, bool) {
			if m.is("g-1") && len(w.machines) == 2 {
				return 1, true
			}
			return 0, true
		}
		w.start()
		w.pass(4 * minute)
		require.Equal(w.t, 1, w.result().Status)
		require.NoError(w.t, members.Retry(w.t.Context(), w.c, "g"))
		w.pass(4 * minute)
		require.True(w.t, w.result().Ended && w.result().Status == 0, w.result())
		assert.Equal(w.t, 2, w.delivered("latest/[01]"))
	})
}

func TestTheProgramOfASidecarWaitsForTheRun(t *testing.T) {
	verify.Slow(t)
	withJob(t, members.Task{}, func(w *world) {
		w.addSidecar()
		w.setProgram("head", "v1", "check")
		w.groups[0].Needs = []provisioning.NodeGroupID{"head"}
		w.exit = func(*machine) (int, bool) { return 0, false }
		w.settle(3)
		w.setProgram("head", "v2", "check")
		w.deploy("v1", "check", 3*minute)
		w.expectRan("head", "v1")
		w.deploy("v2", "check", 3*minute)
		w.expectRan("head", "v1 v2")
		w.expectRan("g", "v1 v2", "v1 v2")
		assert.Greater(w.t, w.in("head").age()-w.in("g").age(), 30*second)
	})
}

func TestATeardownCallsAPersonForOutputs(t *testing.T) {
	withJob(t, members.Task{}, func(w *world) {
		require.NoError(w.t, os.WriteFile(w.groups[0].Task.Outputs, nil, 0o600))
		w.exit = func(*machine) (int, bool) { return 0, true }
		w.start()
		w.pass(3 * minute)
		require.NoError(w.t, w.c.Driver().Teardown(w.t.Context()))
		w.pass(minute)
		w.expectCall("cannot deliver its outputs")
		assert.Len(w.t, w.live(""), 2)
	})
}

func TestARestoreStopsNoRunOnKeptMachines(t *testing.T) {
	withJob(t, members.Task{KeepFor: 2 * minute}, func(w *world) {
		w.start()
		w.pass(6 * minute)
		backup := w.backUp()
		require.NoError(w.t, members.Retry(w.t.Context(), w.c, "g"))
		w.pass(minute)
		w.config.Store = backup
		w.restart()
		w.pass(30 * second)
		require.Equal(w.t, 2, w.working())
		w.pass(4 * minute)
		w.expect(0, 2, 4)
		assert.Equal(w.t, 2, w.delivered("latest/*/v1-*-2"))
	})
}

func TestARestoreRunsNoOlderFilesUnasked(t *testing.T) {
	verify.Slow(t)
	withJob(t, members.Task{}, func(w *world) {
		ship := func(text string) { w.setProgram("g", "v1", "check").Files = fstest.MapFS{"file": {Data: []byte(text)}} }
		ship("old")
		w.start()
		w.pass(3 * minute)
		backup := w.backUp()
		ship("new")
		w.restart()
		w.pass(4 * minute)
		w.expect(0, 2, 4)

		ship("old")
		w.config.Store, w.config.FirstAttempt, w.task().Known = backup, 100, w.result()
		w.restart()
		w.pass(30 * minute)
		w.expectCall("the store does not know")
		require.Equal(w.t, [2]int{4, 0}, [2]int{w.starts(), len(w.live(""))})
		require.NoError(w.t, members.ConfirmProgram(w.t.Context(), w.c, "g"))
		w.pass(6 * minute)
		w.expect(0, len(w.machines), 6)
	})
}
