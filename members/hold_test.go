package members

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// send gives the keeper one report in the name of a program.
func (w *world) send(p *program, r machine.Report) answer {
	a, ok := w.keeper.tenants[groupOf(p.key.Node)].answer(p.key, r, nil)
	require.True(w.t, ok)
	return a
}

// reportOf returns the next report of a program, without a ticket.
func (w *world) reportOf(p *program) machine.Report {
	form := p.Form(true)
	form.Del("ticket")
	return w.parse(form)
}

// sendHeld sends the next report of a program as the handler would take it. The result gets the answer.
func (w *world) sendHeld(p *program) <-chan string {
	require.True(w.t, p.MayHold())
	hold, text := w.send(p, w.parse(p.Form(true))).hold, make(chan string, 1)
	go func() { text <- w.keeper.tenants[groupOf(p.key.Node)].awaitChange(w.t.Context(), hold) }()
	synctest.Wait()
	return text
}

func TestAHeldReportOfARankEnds(t *testing.T) {
	for name, c := range map[string]struct {
		event  func(*world)
		want   string
		within time.Duration
	}{
		"after an interval":       {func(*world) {}, sameAnswer, machine.ReportInterval},
		"at the next report":      {func(w *world) { w.send(w.in("g-0"), w.reportOf(w.in("g-0"))) }, sameAnswer, 0},
		"when the service ends":   {(*world).stop, changedAnswer, 0},
		"when its machine leaves": {func(w *world) { w.retire("g-0") }, changedAnswer, lookInterval},
		"when another rank exits": {func(w *world) {
			r := w.reportOf(w.in("g-1"))
			r.Running, r.Exits = false, 1
			w.send(w.in("g-1"), r)
		}, changedAnswer, leastLookGap},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.stopTime = minute
				w.settle()
				began, text := time.Now(), w.sendHeld(w.in("g-0"))
				require.Empty(t, text)
				c.event(w)
				assert.Equal(t, c.want, <-text)
				assert.LessOrEqual(t, time.Since(began), c.within)
			}, gangOf(2))
		})
	}
}

func TestAWorkerStartsInTheIntervalInWhichItsHeadIsUp(t *testing.T) {
	play(t, func(w *world) {
		w.catchUp = minute
		w.start()
		w.pass(bootTime + 30*second)
		w.until(minute, func() bool { return w.in("head-0").Served })
		text := w.sendHeld(w.in("w-0"))
		assert.Equal(t, changedAnswer, <-text)
		assert.Equal(t, machine.OrderRun, w.send(w.in("w-0"), w.reportOf(w.in("w-0"))).Order)
	}, needing("head", 1), needing("w", 1, "head"))
}

func TestAHeldReportThatWasOvertakenIsDropped(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		rank := w.in("g-0")
		late := w.parse(rank.Form(true))
		late.Running = false
		w.send(rank, w.reportOf(rank))
		assert.Equal(t, changedAnswer, <-w.send(rank, late).hold)
		w.pass(minute)
		assert.Equal(t, 2, w.starts())
	}, gangOf(2))
}

func TestARepeatedReportDoesNotKeepAMachineUp(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		time.Sleep(machine.ReportInterval)
		w.send(w.in("w-0"), w.parse(w.in("w-0").Form(false)))
		time.Sleep(machine.ReportLife - machine.ReportInterval)
		synctest.Wait()
		time.Sleep(lookInterval)
		assert.Equal(t, []State{Suspected}, w.states("w"))
	}, needing("w", 1, "w")) // a machine without a list may skip reports
}

func TestHowOftenASteadyMachineReports(t *testing.T) {
	play(t, func(w *world) {
		w.shape.Group("checked").Boot = Boot(Commands{Command: []string{"program"}, Health: []string{"check"}})
		w.shape.Group("once").Boot = Boot(Commands{Command: []string{"program"}, Health: []string{"check"}, CheckOnce: true})
		w.settle()
		for _, p := range w.live() {
			p.Reports = 0
		}
		w.pass(5*minute, func() { assert.Equal(t, []State{Up}, w.states("alone")) })
		for slot, want := range map[provisioning.LogicalNodeID]int{"g-0": 60, "head-0": 60, "w-0": 60, "checked-0": 60, "once-0": 10, "alone-0": 10} {
			assert.Equal(t, want, w.in(slot).Reports, slot)
		}

		w.restart()
		w.pass(minute, func() { assert.Equal(t, []State{Up}, w.states("alone")) })
		w.cutOff("alone-0")
		w.pass(40 * second)
		assert.Equal(t, []State{Suspected}, w.states("alone"))
	}, gangOf(1), needing("head", 1), needing("w", 1, "head"), needing("checked", 1), needing("once", 1), needing("alone", 1))
}
