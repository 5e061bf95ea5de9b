package agents_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

// The stand-in stays until the last new machine is up, and that machine needs the name of the stand-in.
func TestAStandInGivesItsNameToTheMachineThatItStandsInFor(t *testing.T) {
	withNames(t, agents.Config{Max: 2, Warm: 2}, func(w *namer) {
		w.group.Rollout.MaxUnavailable = 1
		w.run(5 * time.Minute)
		w.setImage("v2")
		w.runWith(time.Hour, "v2", func(h *jobworld.Host, _ int) {
			if h.Key.Node != "w-2" { // so the stand-in is the first to ask for a name
				h.Slow = 3 * time.Minute
			}
		})
		require.Len(w.t, w.live(), 2)
		for _, h := range w.live() {
			assert.True(w.t, h.Started && h.Image == "v2" && h.Key.Node != "w-2", "%+v", *h)
		}
		assert.NotContains(w.t, w.journal.String(), "AgentFailed")
	})
}

// Between two turns no name is free either, for as long as a new agent takes to connect and to count as up.
func TestARolloutThatMovesGetsNoAdvice(t *testing.T) {
	verify.Slow(t)
	withFullGroup(t, p.Rollout{Surge: 3, MaxUnavailable: 1, MinReadySeconds: 600, HaltAfter: 3}, func(w *namer, _ []*jobworld.Host) {
		w.setImage("v2")
		for range 9 * 60 {
			w.run(10 * time.Second)
			require.NoError(w.t, w.stats().Err)
		}
		assert.False(w.t, slices.ContainsFunc(w.live(), func(h *jobworld.Host) bool { return h.Image != "v2" }))
	})
}

// MaxUnavailable does not apply to a return, so its stand-in waits for as long as the group is full.
func TestAReturnWithoutAFreeNameSaysWhatToSet(t *testing.T) {
	withFullGroup(t, p.Rollout{Surge: 1, MaxUnavailable: 1}, func(w *namer, _ []*jobworld.Host) {
		w.group.Capacity = p.Capacity{ReturnAfterSeconds: 60, Alternatives: []p.Alternative{
			{Name: "spot", Shape: p.NodeShape{Interruptible: true}}, {Name: "on demand", Rank: 1}}}
		w.setImage("v1")
		w.run(15 * time.Minute)
		require.Len(w.t, w.live(), 7)
		assert.ErrorContains(w.t, w.stats().Err, "set capacity.returnAfterSeconds to 0")
		w.group.Capacity.ReturnAfterSeconds = 0
		w.setImage("v1")
		w.run(5 * time.Minute)
		assert.NoError(w.t, w.stats().Err)
		assert.Len(w.t, w.live(), 6)
	})
}

// A new agent would show whether the list is right, but the stand-in gets no name until a hung agent has gone.
func TestAMachineWithoutANameSettlesNoDoubt(t *testing.T) {
	verify.Slow(t)
	withNames(t, agents.Config{Max: 2, Warm: 2}, func(w *namer) {
		w.run(40 * time.Minute)
		w.setImage("v2")
		w.run(5 * time.Minute)
		require.Len(w.t, w.live(), 3)
		w.change(func() { w.Hosts[0].Hung, w.Hosts[1].Hung = true, true })
		w.submit(1, time.Minute)
		w.run(15 * time.Minute)
		assert.NotContains(w.t, w.stats().Err.Error(), "maxUnavailable", "the advice would not help")
		w.run(2 * time.Hour)
		assert.Equal(w.t, 1, w.Done)
	})
}

// Its retirement would be no failure, and so would hide the flaw of its image.
func TestAStandInThatHangsIsNotRetiredForItsName(t *testing.T) {
	withNames(t, agents.Config{Max: 2, Warm: 2}, func(w *namer) {
		w.group.Rollout.MaxUnavailable = 1
		w.run(5 * time.Minute)
		w.setImage("v2")
		w.runWith(20*time.Minute, "v2", func(h *jobworld.Host, nth int) {
			if h.Key.Node != "w-2" {
				h.Slow = 3 * time.Minute
			}
			h.Hung = nth == 0 && h.Started && time.Since(h.StartedAt) > 2*time.Minute
		})
		require.Equal(w.t, p.LogicalNodeID("w-2"), w.Hosts[2].Key.Node)
		assert.Contains(w.t, w.journal.String(), "lists the agent as offline")
	})
}

// The scaler sees nothing while the store fails, so it cannot say that the rollout stands still.
func TestAStoreThatFailsGetsNoAdviceAboutNames(t *testing.T) {
	withFullGroup(t, p.Rollout{Surge: 3, MaxUnavailable: 1, MinReadySeconds: 600, HaltAfter: 3}, func(w *namer, _ []*jobworld.Host) {
		w.setImage("v2")
		w.run(5 * time.Minute)
		w.Store.Fail(errDown)
		w.change(func() { w.System.Queue = nil }) // the first idle machine needs a commit
		w.run(30 * time.Minute)
		assert.NotContains(w.t, fmt.Sprint(w.stats().Err), "maxUnavailable")
		w.Store.Fail(nil)
		w.run(2 * time.Minute)
	})
}
