//go:build proof

// This file gives a group one new image for six hours, and counts what that image has cost. Each kind
// of image meets the same groups, jobs and trouble, so a good image shows what the rest costs.
//
// To compare two versions of the library, run this with each:
//
//	go test -tags proof ./internal/test/sim/judge -run Images -v -verify -timeout 1h

package judge

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
)

// These images work well enough to pass for good ones.
const (
	diesLate flaw = "short-lived" // machines crash, or agents exit, 5 to 29 minutes after the join
	flaky    flaw = "flaky"       // two machines in three never join, and the third is sound
)

// imageTime is how long the image under test is desired.
const imageTime = 6 * time.Hour

// imageUnderTest is the incident that sets it.
const imageUnderTest incident = "image under test"

// These are counted in verdict.seen, for the image under test.
const (
	haltedImage   incident = "image that is halted"
	fallbackImage incident = "image that becomes the fallback"
	imageMachine  incident = "machine with the image"
	imageLostJob  incident = "job that the image ends"
	imageWait     incident = "minute that a job waits below Max, or that a fixed group lacks a node"
)

// A story meets one of these if the library is wrong about the image under test. They excuse no offence, but they have
// ceilings as a loss does.
const (
	missedImage     limit = "a bad image is not halted within six hours"
	haltedGoodImage limit = "a good image is halted"
)

// A groupKind is one of the worlds of the judge.
type groupKind struct {
	name    string
	stories *rapid.Generator[story]
	flaws   []flaw // that only this kind of group knows
}

var groupKinds = []groupKind{
	{"fixed", fixedStories, nil},
	{"pool", poolStories, []flaw{quits}},
	{"scaler", agentStories, []flaw{agentsHang, quits, neverConnects, doesNothing}},
}

// fixedStories have one group of a fixed size. Some are large, so that a rollout outlasts the first deaths.
var fixedStories = rapid.Custom(func(t *rapid.T) story {
	s := oneOf(t, groupStories, homeStories, groupStories).Draw(t, "groups")
	if s.groups = s.groups[:1]; !s.phonesHome && oneOf(t, false, false, true) {
		s.groups[0].Count = 20
	}
	return s
})

func TestProp_Images(t *testing.T) {
	for _, kind := range groupKinds {
		for _, f := range slices.Concat([]flaw{sound, freezes, diesLate, flaky, crashes, neverJoins, invalid}, kind.flaws) {
			if !verify.Full() && *onlyStory+*storyCount == 0 && !slices.Contains([]flaw{sound, freezes, agentsHang, diesLate, flaky}, f) {
				continue // the other tests draw those too
			}
			t.Run(kind.name+"/"+string(f), func(t *testing.T) {
				played := judge(t, imageStories(kind.stories, f), length{full: 100, short: 1})
				verify.Exactly(t, "images", played.seen[imageUnderTest], played.runs)
				verify.Note(t, "images halted", played.seen[haltedImage])
				verify.Note(t, "images that became the fallback", played.seen[fallbackImage])
				if f != invalid {
					played.atLeast("machines with the image", played.seen[imageMachine], perStory(1))
				}
				verify.Note(t, "jobs lost to the image", played.seen[imageLostJob])
				verify.Note(t, "hours that jobs waited below Max, or that nodes were missing", played.seen[imageWait]/60)
			})
		}
	}
}

// imageStories put an image with a flaw at the start of other stories, and leave their own images out.
// Half of the bad images meet no other trouble. A good one always does, because nothing else could halt it.
func imageStories(stories *rapid.Generator[story], f flaw) *rapid.Generator[story] {
	return rapid.Custom(func(t *rapid.T) story {
		s := stories.Draw(t, "story")
		s.abrupt, s.incidents = true, maps.Clone(s.incidents)
		s.incidents[imageUnderTest] = testImage(f)
		calm := oneOf(t, true, false) && f != sound
		steps := []step{{incident: imageUnderTest}}
		var at, last time.Duration
		for _, next := range s.steps {
			if at += next.wait; at < imageTime && leavesImageAlone(next.incident) && (!calm || next.incident == "burst") {
				next.wait, last = at-last, at
				steps = append(steps, next)
			}
		}
		// An image can also become the fallback when the next one is offered.
		s.steps = append(steps, step{wait: imageTime - last, incident: "good image"}, step{wait: 2 * reactionTime, incident: "deploy", lasts: time.Minute})
		return s
	})
}

// leavesImageAlone is false for the incidents that set another image, or make the library forget this one.
func leavesImageAlone(what incident) bool {
	return !strings.Contains(string(what), "image") && !slices.Contains([]incident{"restore", "removed group", "renamed group"}, what)
}

func testImage(f flaw) func(*world, step) bool {
	return func(w *world, _ step) bool {
		w.newImage(w.groups[0], f)
		w.tested = w.groups[0].image
		return true
	}
}

// strikeAfter lets the flaw of an image end a machine or its agent, and counts the jobs that end with it.
func (w *world) strikeAfter(lifetime time.Duration, m *machine, strike func()) {
	w.inThisBoot(m, lifetime, func() {
		before := w.runningJobs(m)
		if strike(); m.image == w.tested {
			w.verdict.seen[imageLostJob] += before - w.runningJobs(m)
		}
	})
}

func (w *world) runningJobs(m *machine) int {
	if !w.busy(m) {
		return 0
	}
	return max(1, m.running) // the agents of a fixed group find their own jobs, one at a time
}

// watchImage is called once a minute. The provider cannot see a fallback before the next halt, so this
// asks the controller, as an operator would. That names a fallback once another image is desired.
func (w *world) watchImage() {
	g := w.groups[0]
	switch {
	case g.image != w.tested:
	case w.pool != nil:
		w.verdict.seen[imageWait] += w.waitingBelowMax()
	default:
		w.verdict.seen[imageWait] += max(0, g.size()-g.count((*machine).takesJobs))
	}
	if w.process == nil {
		return
	}
	if spec, ok := w.process.controller.Fallback(g.spec.GroupID); ok && w.hasImage(spec, w.tested) {
		w.verdict.seen[fallbackImage] = 1
	}
}

func (w *world) hasImage(spec provisioning.NodeGroupSpec, image *image) bool {
	return w.imageOf(spec.Shape, spec.Boot) == image ||
		slices.ContainsFunc(spec.Capacity.Alternatives, func(a provisioning.Alternative) bool { return w.imageOf(a.Shape, spec.Boot) == image })
}

// countImage is called at the end of a story.
func (w *world) countImage() {
	w.verdict.seen[imageMachine] = w.groups[0].count(func(m *machine) bool { return m.image == w.tested })
	if w.tested.halted {
		w.verdict.seen[haltedImage] = 1
	}
	isGood := w.tested.flaw == sound
	w.accepts(missedImage, !isGood && !w.tested.halted)
	w.accepts(haltedGoodImage, isGood && w.tested.halted)
}

func (v verdict) imageCosts() string {
	return fmt.Sprintf("%d halted, %d the fallback, %d machines, %d jobs lost, %d minutes of waiting",
		v.seen[haltedImage], v.seen[fallbackImage], v.seen[imageMachine], v.seen[imageLostJob], v.seen[imageWait])
}
