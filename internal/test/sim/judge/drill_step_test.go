//go:build proof

// This file has steps for drills that aim at certain machines, and steps that deploy a certain program.

package judge

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/swactor/provisioning/members"
)

// A trait is true of some machines.
type trait = func(*world, *machine) bool

// later delays a step.
func (s step) later(wait time.Duration) step {
	s.wait = wait
	return s
}

// throughout returns a step that takes some time, and does not apply if a situation ends meanwhile.
func throughout(d time.Duration, situation incident, holds func(*world) bool) step {
	ends := within(d, situation, func(w *world) bool { return !holds(w) })
	return step{incident: situation, act: func(w *world, s step) bool { return !ends.act(w, s) }}
}

// hitting returns a step that hits the oldest machine with a trait.
func hitting(name incident, is trait, hit func(*world, *machine)) step {
	return step{incident: name, act: func(w *world, _ step) bool {
		all := w.machinesThat(is)
		if len(all) > 0 {
			hit(w, all[0])
		}
		return len(all) > 0
	}}
}

// machinesThat returns the billed machines with a trait, oldest first.
func (w *world) machinesThat(is trait) []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !is(w, m) })
}

// atLeastOf returns the situation that n billed machines have all of some traits.
func atLeastOf(n int, traits ...trait) func(*world) bool {
	return func(w *world) bool { return len(w.machinesThat(allTraits(traits...))) >= n }
}

// noneOf returns the situation that no billed machine has all of some traits.
func noneOf(traits ...trait) func(*world) bool {
	return func(w *world) bool { return !atLeastOf(1, traits...)(w) }
}

func allTraits(traits ...trait) trait {
	return func(w *world, m *machine) bool {
		return !slices.ContainsFunc(traits, func(is trait) bool { return !is(w, m) })
	}
}

func lacking(is trait) trait { return func(w *world, m *machine) bool { return !is(w, m) } }

func ofRole(r role) trait { return func(_ *world, m *machine) bool { return m.group.role == r } }

func ofSlot(index int) trait { return func(_ *world, m *machine) bool { return m.index == index } }

// withCode is the trait of a machine that has last started a version of its command. The first has the number 0.
func withCode(number int) trait {
	return func(_ *world, m *machine) bool { return m.disk.installed != nil && m.disk.installed.number == number }
}

func hasCalled(_ *world, m *machine) bool { return m.header != nil }

func withFirstImage(_ *world, m *machine) bool { return m.image == m.group.rented[0].image }

// isKnownToPass is the trait of a machine that works, and has said so since its start.
func isKnownToPass(w *world, m *machine) bool {
	return w.passesCheck(m) && m.passedAt > m.command.startedAt
}

// callsForPerson returns the situation that the service asks for help with the group of a role.
func callsForPerson(r role) func(*world) bool {
	return func(w *world) bool {
		needsPerson := func(c members.Concern) bool { return c.NeedsPerson }
		return w.serves() && slices.ContainsFunc(members.Concerns(w.process.controller, w.groupWithRole(r).spec.GroupID), needsPerson)
	}
}

func (w *world) groupWithRole(r role) *group {
	return w.groups[slices.IndexFunc(w.groups, func(g *group) bool { return g.role == r })]
}

// slowDown lets all that a machine does take as long as it may.
func slowDown(_ *world, m *machine) { m.random = rand.New(greatest{}) }

type greatest struct{}

func (greatest) Uint64() uint64 { return math.MaxUint64 }

// shipping deploys the next version of a command. Unlike the incidents of change_test.go, it leaves the correction of a bad one
// to a later step, or to the end of the story.
func shipping(r role, b bug) step {
	return step{incident: "new command", act: func(w *world, _ step) bool {
		g := w.groupWithRole(r)
		w.ship(g, build{g.newCode(code{bug: b, hasSetup: b == failsSetup}), g.wanted.hooks})
		return true
	}}
}

// shippingWithImage deploys a new image, and a good command that exits on all older ones.
func shippingWithImage(r role, f flaw) step {
	return step{incident: "new image with a command that needs it", act: func(w *world, _ step) bool {
		g := w.groupWithRole(r)
		w.newImage(g, f)
		w.ship(g, build{g.newCode(code{leastImage: g.image.number}), g.wanted.hooks})
		return w.field.isSoftware()
	}}
}

// deploysChange chooses a seed with which the images of a story differ in a certain field.
func deploysChange(field string) func(*story) {
	return func(s *story) {
		for s.deployedField().name != field {
			s.seed++
		}
	}
}
