package members

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/memberscript"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/internal/machine"
)

func shards(count int) storyGroup {
	return storyGroup{id: "q", count: count, membership: Quorum, leave: []string{"move-shards"}}
}

func TestAHandoverThatFailsOrCrashesLosesNothing(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.settle()
		leaver := w.in("q-0")
		w.set(func() {
			leaver.FailsLeave = true
			w.onDrain = func(p *program) { assert.Equal(w.t, memberscript.HandoverDone, p.Handover, "SIGTERM came first") }
		})
		w.retire("q-0", "q-1")
		for range 4 {
			w.pass(20 * minute)
			w.set(func() { leaver.crashes = true })
			w.restart()
		}
		w.pass(3 * minute) // each process gives the leave command some time before it calls a person
		require.Equal(w.t, 3, w.working())
		assert.Equal(w.t, 4, leaver.Exits)
		assert.Zero(w.t, w.in("q-1").Handovers, "one member hands over at a time")
		texts, needsPerson := w.concerns("q")
		assert.True(w.t, needsPerson)
		assert.Contains(w.t, texts[0], "its leave command has failed (no peer takes the shard)")

		w.set(func() { leaver.FailsLeave = false })
		w.until(15*minute, w.hasReplaced(5, 3))
	}, shards(3))
}

func TestAHandoverIsNotForgottenWhileItsMemberStops(t *testing.T) {
	play(t, func(w *world) {
		w.stopTime = 5 * minute
		w.settle()
		leaver := w.in("q-0")
		w.retire("q-0")
		w.until(minute, func() bool { return !leaver.drainedAt.IsZero() })
		w.restart()
		w.until(15*minute, w.hasReplaced(4, 3))
		assert.Equal(w.t, 1, leaver.Handovers)
	}, shards(3))
}

func TestAMemberThatCannotHandOverWaitsForAPerson(t *testing.T) {
	verify.Slow(t)
	for remedy, disable := range map[string]func(*world, *program){
		"Switch it on": func(w *world, p *program) { w.switchOff(p) },
		"Reboot it": func(w *world, p *program) {
			w.set(func() { p.isOld, p.Handover = true, "" })
			w.pass(machine.ReportInterval)
			w.retire("q-0")
		},
	} {
		play(t, func(w *world) {
			w.settle()
			p := w.in("q-0")
			disable(w, p)
			w.pass(2 * hour)
			require.Equal(w.t, 1, w.LiveKey(p.key))
			texts, needsPerson := w.concerns("q")
			assert.True(w.t, needsPerson)
			assert.Contains(w.t, fmt.Sprint(texts), remedy)
			require.True(w.t, w.c.Lost(p.key.Token(), "its shards have a copy"))
			w.until(10*minute, w.hasReplaced(4, 3))
		}, shards(3))
	}
}

func TestAnErasureNeedsNoHandover(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		all := w.live()
		w.setCount("q", 0)
		w.pass(minute)
		require.NoError(w.t, Erase(w.t.Context(), w.c, "q"))
		w.until(minute, func() bool { return w.LiveTotal() == 0 })
		for _, p := range all {
			assert.Zero(w.t, p.Handovers)
		}
	}, shards(3))
}

func TestOnlyAQuorumHasData(t *testing.T) {
	for _, g := range []Group{
		{ID: "g", Leave: []string{"leave"}},
		{ID: "g", Membership: Gang, Leave: []string{"leave"}},
		{ID: "g", Membership: Quorum, Leave: []string{""}},
		{ID: "g", Membership: Quorum, Leave: []string{"leave", "a\x00b"}},
	} {
		_, err := New(g)
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, "%+v", g)
	}
}

// A member that the store has forgotten gets no turn, so it cannot run its leave command.
func TestAForgottenMemberThatOwesAHandoverWaitsForAPerson(t *testing.T) {
	verify.Slow(t)
	for name, backUp := range map[string]func(*world) *fakebackend.Store{
		"the backup lacks it": func(w *world) *fakebackend.Store {
			defer w.setCount("q", 4)
			return w.backUp()
		},
		"the backup lacks its address": func(w *world) *fakebackend.Store {
			w.set(func() { w.outcome = withoutAddresses })
			defer w.set(func() { w.outcome = nil })
			w.setCount("q", 4)
			w.pass(machine.ReportInterval)
			return w.backUp()
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.settle()
				backup := backUp(w)
				w.until(10*minute, w.isAsItWas(4))
				forgotten := w.in("q-3")
				w.stop()
				w.switchOff(forgotten)
				w.store = backup
				w.start()
				w.pass(20 * minute)
				require.NoError(w.t, w.c.Resume(w.t.Context()))
				w.pass(3 * hour)
				require.Zero(w.t, w.DestroyedKey(forgotten.key))
				texts, needsPerson := w.concerns("q")
				assert.True(w.t, needsPerson, texts)

				require.True(w.t, w.c.Lost(forgotten.key.Token(), "its data is saved"))
				w.until(20*minute, w.hasReplaced(5, 4))
			}, shards(3))
		})
	}
}
