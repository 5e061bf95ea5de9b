// This file mixes the timers of machines (M21) with pauses, a failing store, and changes while the service is away.

package tasks

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

func TestNoMachineEndsWithItsOutputsWhileTheServiceAnswers(t *testing.T) {
	verify.Slow(t)
	for name, change := range map[string]func(*world){
		"an edit in a pause": func(w *world) {
			require.NoError(w.t, w.c.PauseAll(w.t.Context()))
			w.setProgram("g", "v2", "check")
			w.restart()
		},
		"a count of 0": func(w *world) {
			w.taskGroup().Count, w.config.Shape.Group("g").Count = 0, 0
			w.restart()
		},
	} {
		t.Run(name, func(t *testing.T) {
			blocked := filepath.Join(t.TempDir(), "results")
			require.NoError(t, os.WriteFile(blocked, nil, 0o600))
			withTimers(t, "", members.Task{MaxDuration: 10 * minute, Outputs: blocked}, func(w *world) {
				w.exit = func(m *machine) (int, bool) { return 0, m.is("g") && m.age() >= 4*minute }
				w.settle(3)
				w.pass(3 * minute)
				owing := w.live("g")
				require.Positive(t, owing[0].failures)
				change(w)
				w.pass(70 * minute)
				assert.Equal(t, 2, kept(owing))
			})
		})
	}
}

// The service stops between the result and the end of the sidecar.
func TestTheNextRunDoesNotWaitForASidecarThatHasEndedItself(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 12 * minute}, func(w *world) {
		w.exit = func(m *machine) (int, bool) { return 0, m.is("g") && m.age() >= minute }
		w.start()
		w.passUntil(10*minute, func() bool { return w.result().Over })
		require.NoError(t, w.c.PauseAll(w.t.Context()))
		w.pass(15 * second)
		require.Zero(t, w.in("head").termAt)
		w.stop()
		w.pass(80 * minute)
		require.Empty(t, w.live(""))
		w.start()
		require.NoError(t, w.c.Resume(w.t.Context()))
		w.retry()
		w.pass(8 * minute)
		w.expect(0, 6, 6)
	})
}

func TestASharedSidecarThatHasEndedItselfIsReplacedAtOnce(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 12 * minute, KeepFor: 10 * minute}, func(w *world) {
		w.add("other", 1, "", "head")
		w.groups[2].Count, w.groups[2].Task = 1, &members.Task{MaxDuration: hour}
		w.setProgram("other", "v1", "check")
		w.exit = func(m *machine) (int, bool) { return 0, !m.is("head") && m.age() >= minute }
		w.start()
		w.passUntil(10*minute, func() bool { return w.result().EndsItself && len(w.live("other")) == 0 })
		w.pass(minute)
		w.stop()
		w.pass(15 * minute)
		require.Empty(t, w.live(""))
		w.setProgram("g", "v2", "check")
		w.start()
		w.pass(8 * minute)
		assert.Equal(t, 2, w.result().Done, "%+v", w.result())
	})
}

// The limit is removed while the machines with timers are gone, so no report shows a timer that is switched off.
func TestATaskWithoutTimersDoesNotExpire(t *testing.T) {
	verify.Slow(t)
	withTimers(t, "", members.Task{MaxDuration: 30 * minute}, func(w *world) {
		takeAll := func() { w.take(w.in("g-0")); w.take(w.in("g-1")) }
		w.settle(3)
		w.stop()
		takeAll()
		w.task().MaxDuration = 0
		w.start()
		w.pass(95 * minute)
		require.Equal(t, 3, w.working())
		takeAll()
		w.pass(30 * minute)
		assert.Empty(t, w.result().Failure)
		assert.Equal(t, 3, w.working())
	})
}

// Only a whole answer renews a timer, and the clock of the controller stands still while its store fails.
func TestHeldReportsEndForRenewalsWhileTheStoreFails(t *testing.T) {
	withTimers(t, members.Gang, members.Task{MaxDuration: hour}, func(w *world) {
		w.taskGroup().Count = 1
		w.settle(2)
		w.config.Store.(*fakebackend.Store).Fail(errors.New("the disk is full"))
		w.pass(5 * minute)
		m, stoppedAt := w.in("g-0"), w.c.ActiveTime()
		var answers []string
		w.do(func() {
			m.off = true // the test reports in its place
			form := fmt.Sprintf("started=1&served=1&running=1&health=passed&exits=0&status=0&round=%s&have=%s&applied=%[2]s", m.round, m.have) + w.programFields(m)
			ticket := variables(w.post(m, "/home/members", form))["swactor_ticket"]
			require.NotEmpty(t, ticket)
			for range 8 {
				answers = append(answers, w.post(m, "/home/members", form+"&ticket="+ticket))
			}
		})
		require.Equal(t, stoppedAt, w.c.ActiveTime())
		assert.Subset(t, answers, []string{"# same\n", "# changed\n"})
	})
}
