// This file mixes the timers of machines (M21) with pauses, a failing store, and changes while the service is away.

package tasks

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/memberscript"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

func TestNoMachineEndsWithItsOutputsWhileTheServiceAnswers(t *testing.T) {
	verify.Slow(t)
	for name, change := range map[string]func(*world){
		"an edit in a pause": func(w *world) {
			require.NoError(w.T, w.Controller.PauseAll(w.T.Context()))
			w.setProgram("g", "v2", "check")
			w.Restart()
		},
		"a count of 0": func(w *world) {
			w.taskGroup().Count, w.Config.Shape.Group("g").Count = 0, 0
			w.Restart()
		},
	} {
		t.Run(name, func(t *testing.T) {
			blocked := filepath.Join(t.TempDir(), "results")
			require.NoError(t, os.WriteFile(blocked, nil, 0o600))
			withTimers(t, "", members.Task{MaxDuration: 10 * minute, Outputs: blocked}, func(w *world) {
				w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g") && m.Age() >= 4*minute }
				w.Settle(3)
				w.Pass(3 * minute)
				owing := w.Live("g")
				require.Positive(t, owing[0].Failures)
				change(w)
				w.Pass(70 * minute)
				assert.Equal(t, 2, kept(owing))
			})
		})
	}
}

// The service stops between the result and the end of the sidecar.
func TestTheNextRunDoesNotWaitForASidecarThatHasEndedItself(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 12 * minute}, func(w *world) {
		w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g") && m.Age() >= minute }
		w.Start()
		w.passUntil(10*minute, func() bool { return w.result().Over })
		require.NoError(t, w.Controller.PauseAll(w.T.Context()))
		w.Pass(15 * second)
		require.Zero(t, w.In("head").TermAt)
		w.Stop()
		w.Pass(80 * minute)
		require.Empty(t, w.Live(""))
		w.Start()
		require.NoError(t, w.Controller.Resume(w.T.Context()))
		w.retry()
		w.Pass(8 * minute)
		w.expect(0, 6, 6)
	})
}

// The next list of the provider is ten minutes away, which would use up the time of the run.
func TestTheNextRunDoesNotWaitForAListThatLacksItsSidecar(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 12 * minute}, func(w *world) {
		w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g") && m.Age() >= minute }
		w.Start()
		w.passUntil(10*minute, func() bool { return w.result().Over })
		require.NoError(t, w.Controller.PauseAll(w.T.Context()))
		w.Pass(15 * second)
		w.Restart()
		w.retry()
		w.Pass(5 * second)
		require.Zero(t, w.In("head").TermAt)
		w.Take(w.In("head"))
		require.NoError(t, w.Controller.Resume(w.T.Context()))
		w.Pass(8 * minute)
		w.expect(0, 6, 6)
	})
}

func TestASharedSidecarThatHasEndedItselfIsReplacedAtOnce(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 12 * minute, KeepFor: 10 * minute}, func(w *world) {
		w.Add("other", 1, "", "head")
		w.Groups[2].Count, w.Groups[2].Task = 1, &members.Task{MaxDuration: hour}
		w.setProgram("other", "v1", "check")
		w.Exit = func(m *machine) (int, bool) { return 0, !m.Is("head") && m.Age() >= minute }
		w.Start()
		w.passUntil(10*minute, func() bool { return w.result().EndsItself && len(w.Live("other")) == 0 })
		w.Pass(minute)
		w.Stop()
		w.Pass(15 * minute)
		require.Empty(t, w.Live(""))
		w.setProgram("g", "v2", "check")
		w.Start()
		w.Pass(8 * minute)
		assert.Equal(t, 2, w.result().Done, "%+v", w.result())
	})
}

// The limit is removed while the machines with timers are gone, so no report shows a timer that is switched off.
func TestATaskWithoutTimersDoesNotExpire(t *testing.T) {
	verify.Slow(t)
	withTimers(t, "", members.Task{MaxDuration: 30 * minute}, func(w *world) {
		takeAll := func() { w.Take(w.In("g-0")); w.Take(w.In("g-1")) }
		w.Settle(3)
		w.Stop()
		takeAll()
		w.task().MaxDuration = -1
		w.Start()
		w.Pass(95 * minute)
		require.Equal(t, 3, w.Working())
		takeAll()
		w.Pass(30 * minute)
		assert.Empty(t, w.result().Failure)
		assert.Equal(t, 3, w.Working())
	})
}

// Only a whole answer renews a timer, and the clock of the controller stands still while its store fails.
func TestHeldReportsEndForRenewalsWhileTheStoreFails(t *testing.T) {
	withTimers(t, members.Gang, members.Task{MaxDuration: hour}, func(w *world) {
		w.taskGroup().Count = 1
		w.Settle(2)
		w.Config.Store.(*fakebackend.Store).Fail(errors.New("the disk is full"))
		w.Pass(5 * minute)
		m, stoppedAt := w.In("g-0"), w.Controller.ActiveTime()
		var answers []string
		w.Do(func() {
			m.Off = true // the test reports in its place
			report := m.Form(true)
			report.Del("clock")
			report.Del("timer")
			form := report.Encode()
			ticket := memberscript.Read(w.Post(m, "/home/members", form))["swactor_ticket"]
			require.NotEmpty(t, ticket)
			for range 8 {
				answers = append(answers, w.Post(m, "/home/members", form+"&ticket="+ticket))
			}
		})
		require.Equal(t, stoppedAt, w.Controller.ActiveTime())
		assert.Subset(t, answers, []string{"# same\n", "# changed\n"})
	})
}
