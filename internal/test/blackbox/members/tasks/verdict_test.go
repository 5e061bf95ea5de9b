// This file tests that no task both succeeds and loses its outputs (M14).

package tasks

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/members"
)

// succeedAfter lets each command do something, and exit with 0 after two minutes.
func (w *world) succeedAfter(act func(*machine)) {
	w.Exit = func(m *machine) (int, bool) {
		act(m)
		return 0, m.Age() >= 2*minute
	}
}

// expectRescue follows a run that has just failed for its outputs. The rescue has to outlast a restart, and to end.
func (w *world) expectRescue(failure, slot string) {
	r := w.result()
	require.True(w.T, r.Over, r)
	assert.Contains(w.T, r.Failure, failure)
	assert.Equal(w.T, 1, r.Status)
	assert.NotZero(w.T, r.IdleUntil)
	w.Restart()
	w.Pass(12 * minute)
	assert.Len(w.T, w.Live(slot), 1)
	assert.Zero(w.T, w.Working())
	w.Pass(5 * minute)
	w.expect(1, 2, 2)
}

func TestATaskThatDeliversNoFileFails(t *testing.T) {
	withJob(t, members.Task{MaxDuration: hour, MaxRestarts: 3}, func(w *world) {
		w.succeedAfter(func(m *machine) { m.DeliversNoFile = true })
		w.Start()
		w.Pass(5 * minute)
		assert.Len(w.T, w.Live(""), 2)
		w.expectRescue("have delivered no file", "g-0")
	})
}

func TestOneFileOfOneSlotIsEnough(t *testing.T) {
	for _, isLeader := range []bool{false, true} {
		withJob(t, members.Task{MaxDuration: hour, Leader: isLeader}, func(w *world) {
			w.Exit = func(m *machine) (int, bool) {
				m.DeliversNoFile = m.Is("g-0")
				return 0, m.Is("g-0") || m.Age() >= 2*minute
			}
			w.Start()
			w.Pass(5 * minute)
			w.expect(0, 2, 2)
		})
	}
}

func TestOptionalOutputsNeedNoFile(t *testing.T) {
	withJob(t, members.Task{MaxDuration: hour, OutputsAreOptional: true}, func(w *world) {
		w.succeedAfter(func(m *machine) { m.DeliversNoFile = true })
		w.Start()
		w.Pass(5 * minute)
		w.expect(0, 2, 2)
		assert.Empty(w.T, w.result().Outputs+w.result().Missing)
	})
}

func TestAnOutputThatIsLeftOutFailsTheTask(t *testing.T) {
	withJob(t, members.Task{MaxDuration: hour, OutputsAreOptional: true}, func(w *world) {
		w.succeedAfter(func(m *machine) { m.LinksOutside = m.Is("g-1") })
		w.Start()
		w.Pass(5 * minute)
		assert.Contains(w.T, w.result().Missing, `g-1 ("link"`)
		w.expectRescue("not all outputs of g-1 have arrived", "g-1")
	})
}

func TestOutputsThatNobodyTakesFailTheTask(t *testing.T) {
	withJob(t, members.Task{MaxDuration: hour}, func(w *world) {
		w.task().Outputs = ""
		w.succeedAfter(func(m *machine) { m.Written = m.Is("g-1") })
		w.Start()
		w.Pass(5 * minute)
		w.expectRescue("nobody takes what g-1 wrote", "g-1")
	})
}

func TestATaskWithoutAProgramDelivers(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.addTask(2, "", members.Task{MaxDuration: hour, Outputs: filepath.Join(t.TempDir(), "results")})
		w.succeedAfter(func(*machine) {})
		w.Start()
		w.Pass(5 * minute)
		w.expect(0, 2, 2)
		assert.Equal(t, 2, w.delivered("latest/*/boot-*"))
	})
}

func TestALeaderDoesNotSucceedWithoutWhatAWorkerHasWritten(t *testing.T) {
	for hasWritten, status := range map[bool]int{false: 0, true: 1} {
		withJob(t, members.Task{MaxDuration: hour, Leader: true}, func(w *world) {
			w.Exit = func(m *machine) (int, bool) {
				m.Written = hasWritten
				m.Off = m.Is("g-1") && m.Age() >= 100*second
				return 0, m.Is("g-0") && m.Age() >= 2*minute
			}
			w.Start()
			w.Pass(40 * minute)
			w.expect(status, 2, 2)
		})
	}
}

func TestARescueEndsWithTheDeadlineOrACancel(t *testing.T) {
	for maxDuration, cancels := range map[int]bool{6: false, 60: true} {
		withJob(t, members.Task{MaxDuration: time.Duration(maxDuration) * minute}, func(w *world) {
			w.succeedAfter(func(m *machine) { m.DeliversNoFile = true })
			w.Start()
			w.Pass(5 * minute)
			require.Len(w.T, w.Live(""), 2)
			if cancels {
				require.NoError(w.T, members.Cancel(w.T.Context(), w.Controller, "g"))
			}
			w.Pass(2 * minute)
			w.expect(1, 2, 2)
		})
	}
}

func TestARetrySkipsNoShareWhoseResultsAreMissing(t *testing.T) {
	for name, spoil := range map[string]func(*machine){
		"no file": func(m *machine) { m.DeliversNoFile = m.Starts == 1 },
		"a link":  func(m *machine) { m.LinksOutside = m.Starts == 1 },
	} {
		t.Run(name, func(t *testing.T) {
			withJob(t, members.Task{MaxDuration: hour}, func(w *world) {
				w.succeedAfter(spoil)
				w.Start()
				w.Pass(5 * minute)
				require.Equal(w.T, 1, w.result().Status)
				require.NoError(w.T, members.Retry(w.T.Context(), w.Controller, "g"))
				w.Pass(5 * minute)
				w.expect(0, 2, 4)
			})
		})
	}
}
