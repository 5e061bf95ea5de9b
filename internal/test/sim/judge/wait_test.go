//go:build proof

// This file checks that the service can always say why something waits.

package judge

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/swactor/provisioning"
	conditions "github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/test/reached"
	"github.com/swactor/provisioning/pool"
)

const (
	namelessStall offence = "groups that stall without a named cause"
	namelessWait  offence = "slots that stand still without a wait"
	overdueWait   offence = "waits that outlast their time"
)

// seenWait is counted in verdict.seen, for each minute in which a slot or a group has the wait.
func seenWait(r *wait.Reason) incident { return incident("wait " + r.Name) }

// hasWaits demands the reasons that no other test has to reach, and reports the others.
func (s sample) hasWaits() {
	for _, r := range wait.All() {
		if slices.Contains(reached.InStories, r) {
			s.hasCases(oneIn(300), seenWait(r))
		} else {
			s.noteCases(seenWait(r))
		}
	}
}

// With alternatives, a rollout gives a spare stand-in back before it ends, but not during a pause.
func TestASpareStandInWaitsForTheEndOfAPause(t *testing.T) {
	s := poolOf(pool.Config{Max: 2, Warm: 2})
	s.groups[0].Rollout.Surge, s.groups[0].Rollout.MinReadySeconds = 2, 300
	withAlternatives(&s.groups[0], false)
	isNewAndReady := func(_ *world, m *machine) bool { return m.image == m.group.image && m.readyAt != 0 }
	drill{story: s, steps: []step{{incident: "good image"}, until("three new machines are ready", atLeastOf(3, isNewAndReady)),
		until("the last old one has gone", noneOf(withFirstImage)),
		{incident: "pause", lasts: 20 * time.Minute}, throughout(15*time.Minute, "they stay", atLeastOf(3, isNewAndReady))}}.play(t)
}

// waitWatch is the part of a process that the judge looks at each minute. It has its own observer, so that the operator of a
// story reads what it would read anyway.
type waitWatch struct {
	waitObserver assess.Observer
	// unexplained has the slots that had no wait at the last look, although they were not as desired. A slot may be seen at the
	// moment of a step, but not twice with the same step.
	unexplained map[string]bool
}

func (w *world) judgeWaits() {
	p := w.process
	if p == nil || p.controller == nil || p.isFrozen() {
		return
	}
	was := p.unexplained
	p.unexplained = nil
	if p.waitObserver.MaySkip() {
		return
	}
	slots := p.controller.Slots()
	for i := range slots {
		w.judgeSlotWaits(&slots[i], was)
	}
	for id, v := range p.waitObserver.Look(p.controller, assess.IntentOf(p.controller), slots...).Groups {
		if v.Cause() != nil {
			w.verdict.seen[seenWait(v.Cause())]++
		}
		if v.Reason == conditions.NoProgress || v.State == conditions.Stalled && v.Group == id && len(v.Remedies) == 0 {
			w.charge(namelessStall, "%s: %v", v.Message, p.controller.ExplainCluster())
		}
	}
}

func (w *world) judgeSlotWaits(e *provisioning.Explanation, wasUnexplained map[string]bool) {
	waits := e.Waits()
	for _, one := range waits {
		w.verdict.seen[seenWait(wait.Named(one.Reason))]++
		if !one.Until.IsZero() && e.Now.Sub(one.Until) > time.Minute {
			w.charge(overdueWait, "%v: %v", one, e)
		}
	}
	// A quorum has no budget that could replace a member early, so one with a notice is as desired until its last call.
	stays := e.Leaving == "" || e.Stateful && e.Leaving == "noticed"
	isAsDesired := e.Ready && e.Intent == provisioning.Active && stays && !e.Suspected() && e.AbsentSince.IsZero()
	if isAsDesired || len(waits) > 0 {
		return
	}
	step := fmt.Sprint(e.Node, e.Attempt, e.Decision.Rule, e.Failures, e.Since)
	if wasUnexplained[step] {
		w.charge(namelessWait, "%v", e)
	}
	if w.process.unexplained == nil {
		w.process.unexplained = make(map[string]bool)
	}
	w.process.unexplained[step] = true
}
