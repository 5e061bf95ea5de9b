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
				w.Exit = func(m *machine) (int, bool) { return 0, m.Age() >= 2*minute }
				story(w)
			})
		})
	}
}

// delivered counts the files of the task whose run, slot and name match a pattern.
func (w *world) delivered(pattern string) int {
	files, err := filepath.Glob(filepath.Join(w.Groups[0].Task.Outputs, "g", pattern))
	require.NoError(w.T, err)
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
		"a hang":                  {exit: -1, status: 124, act: func(w *world) { w.Do(func() { w.Healthy = func(*machine) bool { return false } }) }},
		"a drain and a restart": {exit: -1, status: 124, act: func(w *world) {
			_, err := w.Controller.Replace("g-1", "")
			require.NoError(w.T, err)
			w.Pass(5 * second)
			w.Restart()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			end.task.MaxDuration = 8 * minute
			withJob(t, end.task, func(w *world) {
				w.Exit = func(m *machine) (int, bool) { return end.exit, end.exit >= 0 && m.Is("g-0") && m.Age() >= 2*minute }
				w.Start()
				if w.Pass(3 * minute); end.act != nil {
					end.act(w)
				}
				for i := 0; i < 100 && !w.result().Over; i++ {
					w.Pass(5 * second)
				}
				assert.Equal(w.T, w.starts(), w.delivered("latest/*/v1-*"))
				w.Pass(2 * minute)
				w.expect(end.status, len(w.Machines), max(2, w.starts()))
			})
		})
	}
}

func TestAJobThatWasNeverHealthyDelivers(t *testing.T) {
	withJob(t, members.Task{MaxDuration: 3 * minute}, func(w *world) {
		w.setProgram("g", "v1", "broken")
		w.Start()
		w.Pass(5 * minute)
		w.expect(124, 2, 2)
		assert.Equal(w.T, 2, w.delivered("latest/*/v1-*"))
	})
}

func TestATeardownDelivers(t *testing.T) {
	withJob(t, members.Task{KeepFor: hour}, func(w *world) {
		w.Start()
		w.Pass(3 * minute)
		go func() { assert.NoError(w.T, w.Controller.Teardown(w.T.Context())) }()
		w.Pass(2 * minute)
		assert.Empty(w.T, w.Live(""))
		assert.Equal(w.T, 2, w.delivered("latest/*/v1-*"))
	})
}

func TestASuccessWaitsForItsOutputs(t *testing.T) {
	withJob(t, members.Task{MaxDuration: 6 * minute}, func(w *world) {
		dir := w.Groups[0].Task.Outputs
		require.NoError(w.T, os.WriteFile(dir, nil, 0o600))
		w.Start()
		w.Pass(8 * minute)
		w.expectCall("cannot deliver its outputs")
		require.False(w.T, w.result().Over)
		require.NoError(w.T, os.Remove(dir))
		w.Pass(2 * minute)
		w.expect(0, 2, 2)
		assert.DirExists(w.T, filepath.Join(w.result().Outputs, "1"))
	})
}

func TestADeadMachineIsNotAwaitedForEver(t *testing.T) {
	verify.Slow(t)
	withJob(t, members.Task{MaxDuration: 4 * minute}, func(w *world) {
		w.Start()
		w.Pass(3 * minute)
		w.Do(func() { w.In("g-1").Off = true })
		w.Pass(16 * minute)
		w.expect(124, 2, 2)
	})
}

func TestKeptMachinesRunTheNextProgram(t *testing.T) {
	withJob(t, members.Task{KeepFor: 3 * minute}, func(w *world) {
		w.Start()
		w.Pass(5 * minute)
		require.NotZero(w.T, w.result().IdleUntil)
		w.deploy("v2", "check", minute)
		require.False(w.T, w.result().Over)
		w.deploy("v3", "check", 3*minute)
		require.NoError(w.T, members.Retry(w.T.Context(), w.Controller, "g"))
		w.Pass(7 * minute)
		w.expectRan("g", "v1 v2 v3 v3", "v1 v2 v3 v3")
		w.expect(0, 2, 8)
		assert.Equal(w.T, [3]int{4, 8, 2}, [3]int{w.delivered("2*"), w.delivered("2*/*/v*"), w.delivered("latest/*/v*")})
	})
}

func TestARetryCompletesTheDirectory(t *testing.T) {
	withJob(t, members.Task{}, func(w *world) {
		w.Exit = func(m *machine) (int, bool) {
			if m.Is("g-1") && len(w.Machines) == 2 {
				return 1, true
			}
			return 0, true
		}
		w.Start()
		w.Pass(4 * minute)
		require.Equal(w.T, 1, w.result().Status)
		require.NoError(w.T, members.Retry(w.T.Context(), w.Controller, "g"))
		w.Pass(4 * minute)
		require.True(w.T, w.result().Ended && w.result().Status == 0, w.result())
		assert.Equal(w.T, 2, w.delivered("latest/[01]"))
	})
}

func TestTheProgramOfASidecarWaitsForTheRun(t *testing.T) {
	verify.Slow(t)
	withJob(t, members.Task{}, func(w *world) {
		w.addSidecar()
		w.setProgram("head", "v1", "check")
		w.Groups[0].Needs = []provisioning.NodeGroupID{"head"}
		w.Exit = func(*machine) (int, bool) { return 0, false }
		w.Settle(3)
		w.setProgram("head", "v2", "check")
		w.deploy("v1", "check", 3*minute)
		w.expectRan("head", "v1")
		w.deploy("v2", "check", 3*minute)
		w.expectRan("head", "v1 v2")
		w.expectRan("g", "v1 v2", "v1 v2")
		assert.Greater(w.T, w.In("head").Age()-w.In("g").Age(), 30*second)
	})
}

func TestATeardownCallsAPersonForOutputs(t *testing.T) {
	withJob(t, members.Task{}, func(w *world) {
		require.NoError(w.T, os.WriteFile(w.Groups[0].Task.Outputs, nil, 0o600))
		w.Exit = func(*machine) (int, bool) { return 0, true }
		w.Start()
		w.Pass(3 * minute)
		require.NoError(w.T, w.Controller.Driver().Teardown(w.T.Context()))
		w.Pass(minute)
		w.expectCall("cannot deliver its outputs")
		assert.Len(w.T, w.Live(""), 2)
	})
}

func TestARestoreStopsNoRunOnKeptMachines(t *testing.T) {
	withJob(t, members.Task{KeepFor: 2 * minute}, func(w *world) {
		w.Start()
		w.Pass(6 * minute)
		backup := w.BackUp()
		require.NoError(w.T, members.Retry(w.T.Context(), w.Controller, "g"))
		w.Pass(minute)
		w.Config.Store = backup
		w.Restart()
		w.Pass(30 * second)
		require.Equal(w.T, 2, w.Working())
		w.Pass(4 * minute)
		w.expect(0, 2, 4)
		assert.Equal(w.T, 2, w.delivered("latest/*/v1-*-2"))
	})
}

func TestARestoreRunsNoOlderFilesUnasked(t *testing.T) {
	verify.Slow(t)
	withJob(t, members.Task{}, func(w *world) {
		ship := func(text string) { w.setProgram("g", "v1", "check").Files = fstest.MapFS{"file": {Data: []byte(text)}} }
		ship("old")
		w.Start()
		w.Pass(3 * minute)
		backup := w.BackUp()
		ship("new")
		w.Restart()
		w.Pass(4 * minute)
		w.expect(0, 2, 4)

		ship("old")
		w.Config.Store, w.Config.FirstAttempt, w.task().Known = backup, 100, w.result()
		w.Restart()
		w.Pass(30 * minute)
		w.expectCall("the store does not know")
		require.Equal(w.T, [2]int{4, 0}, [2]int{w.starts(), len(w.Live(""))})
		require.NoError(w.T, members.ConfirmProgram(w.T.Context(), w.Controller, "g"))
		w.Pass(6 * minute)
		w.expect(0, len(w.Machines), 6)
	})
}
