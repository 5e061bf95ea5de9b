package unreplaced_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
)

// incidents has what can happen in a story. n is a number of machines.
var incidents = map[string]func(w *world, n int){
	"false alarm":         (*world).accuse,
	"silence":             (*world).cutOff,
	"offline agents":      (*world).hang,
	"broken check":        func(w *world, _ int) { w.Do(func() { w.accusesAll = true }) },
	"shortage":            func(w *world, _ int) { w.Do(func() { w.isSoldOut = true }) },
	"end of the shortage": func(w *world, _ int) { w.Do(func() { w.isSoldOut = false }) },
	"failing destroys":    func(w *world, _ int) { w.Do(func() { w.failsDestroys = true }) },
	"recovery":            func(w *world, _ int) { w.endFaults() },
	"dead machine":        func(w *world, _ int) { w.kill() },
	"jobs":                func(w *world, n int) { w.submit(4 * n) },
	"restart":             func(w *world, _ int) { w.restart() },
}

type step struct {
	Incident string
	Machines int
	Minutes  int // until the next step
}

type story struct {
	Setting setting
	Steps   []step
}

var stories = rapid.Custom(func(t *rapid.T) story {
	s := setting{
		Kind:  rapid.SampledFrom(allKinds).Draw(t, "kind"),
		Size:  rapid.IntRange(4, 8).Draw(t, "size"),
		Room:  rapid.SampledFrom([]int{0, 0, 4}).Draw(t, "room"),
		Limit: provisioning.Share(rapid.IntRange(1, 2).Draw(t, "limit")),
		Surge: provisioning.Share(rapid.IntRange(0, 2).Draw(t, "surge")),
	}
	s.KeepStandIns = s.Surge > 0 && rapid.Bool().Draw(t, "keeps stand-ins")
	stepOf := func(names ...string) *rapid.Generator[step] {
		return rapid.Custom(func(t *rapid.T) step {
			return step{
				Incident: rapid.SampledFrom(names).Draw(t, "incident"),
				Machines: rapid.SampledFrom([]int{3, 2, 4, 1, 8}).Draw(t, "machines"),
				Minutes:  rapid.SampledFrom([]int{12, 0, 3, 25, 70}).Draw(t, "minutes"),
			}
		})
	}

	// Each story begins with something that keeps successors away, and a reason to want some.
	steps := []step{
		stepOf("shortage", "failing destroys").Draw(t, "obstacle"),
		stepOf("false alarm", "silence", "broken check", "offline agents").Draw(t, "suspicion"),
	}
	steps[0].Minutes = 0
	others := stepOf("restart", "jobs", "false alarm", "silence", "shortage", "end of the shortage", "dead machine",
		"failing destroys", "broken check", "offline agents", "recovery")
	return story{s, append(steps, rapid.SliceOfN(others, 2, 8).Draw(t, "steps")...)}
})

func (s story) tell(w *world) {
	for _, step := range s.Steps {
		incidents[step.Incident](w, step.Machines)
		w.Run(time.Duration(step.Minutes) * time.Minute)
	}
}

// Whenever the service gives a machine up, the group lacks no more than the limit and its leeway, apart from the
// machines that have died. Once the faults stop, it gets exactly its machines.
func TestProp_AGroupLosesNoMoreThanItsLimit(t *testing.T) {
	verify.Slow(t)
	verify.Checks(t, 25)
	rapid.Check(t, func(r *rapid.T) {
		s := stories.Draw(r, "story")
		var missed int
		var isComplete bool
		var explanation string
		play(t, s.Setting, func(_ *testing.T, w *world) {
			s.tell(w)
			w.endFaults()
			isComplete = w.becomesComplete(40 * time.Hour) // A scaler doubts a list without any agent for a day.
			missed, explanation = w.excess, w.Controller().ExplainCluster().String()
		})
		require.LessOrEqual(r, missed, int(s.Setting.Limit), "working machines that were given up without successors")
		require.True(r, isComplete, explanation)
	})
}

// The stories are hard enough: without the limit, they cost each kind of group more than it allows.
func TestWithoutTheLimitTheStoriesCostMoreMachines(t *testing.T) {
	verify.Slow(t)
	violated := map[kind]bool{}
	for number := 0; number < 100 && len(violated) < len(allKinds); number++ {
		s := stories.Example(number)
		unlimited := s.Setting
		if unlimited.Limit = noLimit; violated[unlimited.Kind] {
			continue
		}
		play(t, unlimited, func(_ *testing.T, w *world) {
			if s.tell(w); w.excess > int(s.Setting.Limit) {
				violated[w.Kind] = true
			}
		})
	}
	require.Len(t, violated, len(allKinds))
}
