//go:build proof

// This file draws stories in which the service has cause to doubt itself: it hears no machine, or its store has been copied,
// moved or restored. They are the stories of the other tests, with a few more steps. outage_test.go and copy_test.go have the
// demands on an outage and on a copy.

package judge

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

func TestProp_Doubts(t *testing.T) {
	played := judge(t, doubtStories, length{full: 500, short: 20})
	played.hasCases(oneIn(5), serviceOutage, copiedStore, movedStore, rentedWitness, keptInOutage)
	played.hasCases(oneIn(10), markedBackup, loweredCopy, tornDownCopy, calledToResume, calledToClaim)
}

// These are the steps that a story gets.
const (
	serviceOutage incident = "outage of the service"
	copiedStore   incident = "copy of the store"
	movedStore    incident = "move of the store"
	markedBackup  incident = "marked backup"
)

// These are counted in verdict.seen.
const (
	calledToResume incident = "hold that the operator ends with Resume"
	calledToClaim  incident = "hold that the operator ends with Claim"
)

// These defects take a safeguard away from a service that has cause to doubt itself.
const (
	lacksGrace   defect = "OutageGrace is negative"
	keepsWitness defect = "the provider only pretends to destroy a witness"
	lacksPlace   defect = "the store cannot tell its place"
	ignoresHolds defect = "the operator ends no hold"
)

func TestDoubtOffencesAreNoticed(t *testing.T) {
	for _, c := range []struct {
		defect defect
		steps  []step
		want   offence
	}{
		{lacksGrace, []step{{incident: serviceOutage, lasts: 4 * time.Hour}}, lostInOutage},
		{keepsWitness, []step{{incident: serviceOutage, lasts: 2 * time.Hour}}, rentedTwice},
		{lacksPlace, []step{{incident: copiedStore, lasts: 10 * time.Minute}}, calledByCopy},
		{ignoresHolds, []step{{incident: markedBackup, lasts: 45 * time.Minute}, {incident: "silent loss"}, {wait: time.Hour, incident: "good image"}}, notConverged},
	} {
		t.Run(string(c.defect), func(t *testing.T) {
			s := withDoubts(groupOf(2))
			s.steps = c.steps
			require.Empty(t, play(t, s, nil).first)
			s.doubting.defect = c.defect
			require.Positive(t, play(t, s, nil).counts[c.want], c.want)
		})
	}
}

// doubtSetting describes a service whose store knows its place, and whose operator answers holds.
type doubtSetting struct {
	defect defect // or empty
}

func (s *setting) hasDefect(d defect) bool { return s.doubting != nil && s.doubting.defect == d }

// homePoolStories have a pool behind phonehome.
var homePoolStories = poolStories.Filter(func(s story) bool { return s.phonesHome })

// doubtStories keep only the first steps of a story, because an outage makes it hours longer.
var doubtStories = rapid.Custom(func(t *rapid.T) story {
	random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "kind"), rapid.Uint64().Draw(t, "doubts"))) // rapid prefers the first values of a list
	kind := anyOf(random, homeStories, homeStories, clusterStories, earlierScriptStories, switchoverStories, taskStories, homePoolStories, scalerStories, headStories)
	s := withDoubts(kind.Draw(t, "story"))
	s.steps = s.steps[:min(len(s.steps), 8)]
	for range 3 {
		added := step{incident: anyOf(random, serviceOutage, copiedStore, movedStore, markedBackup), pick: random.IntN(240),
			wait: between(random, 0, 6*time.Minute), lasts: anyOf[time.Duration](random, 1, 3, 8, 20) * time.Minute}
		if added.incident == serviceOutage {
			added.lasts = anyOf[time.Duration](random, 8, 20, 20, 45, 100, 200) * time.Minute
		}
		s.steps = slices.Insert(s.steps, random.IntN(len(s.steps)+1), added)
	}
	return s
})

// withDoubts returns a story that may have the steps of this file.
func withDoubts(s story) story {
	own := s.incidents
	s.doubting = &doubtSetting{}
	s.incidents = maps.Clone(own)
	s.incidents[serviceOutage] = (*world).beginOutage
	s.incidents[copiedStore] = (*world).runCopy
	s.incidents[movedStore] = (*world).moveStore
	s.incidents[markedBackup] = withMark(own["restore"])
	if s.hasTask() {
		s.incidents[markedBackup] = withMark(own["restore after the end"])
	}
	return s
}

// storage is what the store says about itself, in a story with doubts.
type storage struct {
	storeMoves  int
	marks       int
	backupMark  string // of the backup from which the present records stem, or empty
	marksBackup bool   // the backup that is being taken has a mark of its own
}

func (w *world) placeOfStore() provisioning.Place {
	if w.doubting == nil || w.hasDefect(lacksPlace) || w.hasHookDefect(hidesItsPlace) {
		return provisioning.Place{}
	}
	return provisioning.Place{Location: fmt.Sprint("disk", w.storeMoves), BackupMark: w.backupMark}
}

func (p *process) Place() provisioning.Place { return p.place }

// moveStore starts the service again with its store at another location.
func (w *world) moveStore(s step) bool {
	w.storeMoves++
	w.deploy(step{lasts: min(s.lasts, 3*time.Minute)})
	return true
}

// withMark gives a mark to the backup that a restore takes. restore is nil if the story cannot have one.
func withMark(restore func(*world, step) bool) func(*world, step) bool {
	return func(w *world, s step) bool {
		if restore == nil {
			return false
		}
		present := w.backupMark
		defer func() { w.backupMark, w.marksBackup = present, false }()
		w.marks++
		w.backupMark, w.marksBackup = fmt.Sprint("mark", w.marks), true
		return restore(w, s)
	}
}

// answerStatus calls Claim and Resume only if the status asks for them. The latest shape is in force by then, because a
// hold begins with a time of listening. A pause without a hold is the operator's own, or follows an unmarked restore.
func (w *world) answerStatus(p *process, wantsToRun bool) {
	status := p.controller.Status()
	if status.Hold != "" && w.hasDefect(ignoresHolds) {
		return
	}
	resume := func() error { return p.controller.Resume(p.ctx) }
	switch {
	case status.Hold == provisioning.HeldUnheard:
		w.logf("the operator claims the machines")
		w.verdict.seen[calledToClaim]++
		p.request(func() error { return p.controller.Claim(p.ctx) })
	case !wantsToRun:
	case status.Hold == provisioning.HeldOutdated:
		w.logf("the operator resumes the restored store")
		w.verdict.seen[calledToResume]++
		p.request(resume)
	case status.Hold == "" && status.Paused:
		p.request(resume)
	}
}
