//go:build proof

// This file starts a process with the token of another account, which knows none of the machines. The machines then fall silent,
// so that nothing refutes the empty lists any more. The service still has to rent and give back nothing there.

package judge

import (
	"slices"
	"time"
)

const calledWrongAccount offence = "creates and destroys in another account"

// silenceWithWrongToken is counted in verdict.seen.
const silenceWithWrongToken incident = "silence that a wrong token outlasts"

// refutingTime is how long the machines answer before their silence. They have to refute the lists for three minutes.
const refutingTime = 8 * time.Minute

// awaitWrongToken waits for a moment at which the store has exactly the machines that work.
func (w *world) awaitWrongToken(s step) bool {
	if !w.checks || len(w.machines) < manySilent {
		return false
	}
	w.once(func() bool {
		isCalm := w.serves() && w.now > w.operator.restoredBy && !w.during(networkCut)
		return isCalm && w.canRefuteLists() && w.process.controller.Status().Billed == len(w.machines)
	}, func() { w.deployWrongToken(min(s.lasts, longestCut)) })
	return true
}

func (w *world) deployWrongToken(silence time.Duration) {
	w.logf("the operator deploys a wrong token")
	w.deploy(step{lasts: 10 * time.Second})
	w.nextStart = startSetting{hasWrongToken: true}
	w.after(refutingTime+time.Minute, func() {
		p := w.process
		if !w.reviewToken(p) {
			return
		}
		if !w.cutFor(step{}, silence) {
			p.hasWrongToken = false
			return
		}
		w.after(silence-time.Second, func() {
			if p.hasWrongToken && w.process == p {
				w.verdict.seen[silenceWithWrongToken]++
				w.deploy(step{lasts: 10 * time.Second})
			}
		})
	})
}

// canRefuteLists reports whether all machines work, and whether they are enough for a doubt that outlasts their silence.
func (w *world) canRefuteLists() bool {
	return len(w.machines) >= manySilent && len(w.witnesses) == 0 && !slices.ContainsFunc(w.machines, func(m *machine) bool { return !w.isSteady(m) })
}

// reviewToken reports whether a process, which may be nil, has the wrong token. The operator corrects it as soon as other trouble
// takes the evidence away, because the other account then looks like a provider that has taken all machines.
func (w *world) reviewToken(p *process) bool {
	if p == nil || !p.hasWrongToken {
		return false
	}
	lacksEvidence := w.now < p.startedAt+refutingTime && slices.ContainsFunc([]spell{networkCut, lockedOut, throttling, losingAnswers, storeFailing}, w.during)
	hasLostMachine := slices.ContainsFunc(w.groups, func(g *group) bool {
		return g.count(func(m *machine) bool { return m.goneAt >= p.startedAt-time.Minute }) > 0
	})
	isSure := w.during(networkCut) && w.now >= p.startedAt+refutingTime // the machines have refuted the lists, whatever becomes of them
	if !isSure && (lacksEvidence || hasLostMachine || !w.canRefuteLists()) {
		w.logf("the operator corrects the token")
		p.hasWrongToken = false
	}
	return p.hasWrongToken
}
