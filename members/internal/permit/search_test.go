// This file plays each order of a deploy, its undo and a few accidents.

package permit_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/internal/permit"
)

var (
	errMajority = errors.New("a restart costs the majority")
	errSpread   = errors.New("a program that works nowhere reaches a second slot")
	errBudget   = errors.New("too many slots are down for their restarts")
	errStuck    = errors.New("the deploy is stuck, and calls nobody")
	errEndless  = errors.New("the deploy goes on for ever, and calls nobody")
	errNeedless = errors.New("a good program needs a person")
)

func TestEachOrderIsSafeAndAdvancesOrCallsAPerson(t *testing.T) {
	states := 0
	for _, s := range []setting{{budget: 1}, {budget: 2}, {budget: 1, isQuorum: true}, {budget: 1, isQuorum: true, checksMajority: true}} {
		for s.size = 3; s.size <= 4; s.size++ {
			for _, s.edit = range []edit{goodProgram, hangs, hangsLater, flaps, killsMachine, newAddresses} {
				if s.maxAccidents = verify.Target(5, 4) - s.size; s.edit == newAddresses && !s.isQuorum {
					continue
				}
				t.Run(fmt.Sprintf("%+v", s), func(t *testing.T) {
					n, err := explore(s)
					require.NoError(t, err)
					states += n
				})
			}
		}
	}
	verify.AtLeast(t, "states", states, verify.Target(1_000_000, 50_000))
}

func TestTheSearchFindsPlantedFaults(t *testing.T) {
	for s, want := range map[setting]error{
		{plant: permitEndsWithMachine, edit: killsMachine}:              errSpread,
		{plant: exitsSkipCanary, edit: hangs, isQuorum: true}:           errSpread,
		{plant: failingTakesNoTurn, edit: newAddresses, isQuorum: true}: errBudget,
		{plant: passResetsDeadline, edit: flaps}:                        errEndless,
	} {
		s.size, s.budget, s.maxAccidents = 3, 1, 1
		_, err := explore(s)
		require.ErrorIs(t, err, want, s.plant)
	}
}

// visit is a state of the search.
type visit struct {
	world
	from           *visit
	isOpen, isDone bool
}

type search struct {
	visits map[world]*visit
	queue  []*visit
}

var earlierPermit = program.Permit{Attempt: 1, Release: "earlier", WasUsed: true}

func explore(given setting) (states int, err error) {
	s := search{visits: make(map[world]*visit)}
	s.reach(world{setting: &given}.reconcile(0), nil)
	if given.maxAccidents > 0 && given.edit != newAddresses { // an earlier deploy has left its canary off
		s.reach(world{setting: &given, accidents: 1, nodes: [4]node{{phase: off, permit: earlierPermit}}}.reconcile(0), nil)
	}
	for ; len(s.queue) > 0 && err == nil; s.queue = s.queue[1:] {
		err = s.follow(s.queue[0])
	}
	return len(s.visits), err
}

func (s *search) reach(w world, from *visit) *visit {
	v := s.visits[w]
	if v == nil {
		v = &visit{world: w, from: from}
		s.visits[w], s.queue = v, append(s.queue, v)
	}
	return v
}

// follow goes depth first through all that happens by itself, so that it finds cycles too.
func (s *search) follow(v *visit) error {
	if v.isOpen && !v.callsPerson() {
		return v.explain(errEndless)
	} else if v.isOpen || v.isDone {
		return nil
	}
	next, err := v.steps()
	if err != nil {
		return v.explain(err)
	}
	v.isOpen = true
	for _, w := range next {
		if err := s.follow(s.reach(w, v)); err != nil {
			return err
		}
	}
	v.isOpen, v.isDone = false, true
	for _, w := range v.events() {
		s.reach(w, v)
	}
	return nil
}

// steps returns what can happen without an accident or a person. Minutes pass only once all else has happened.
func (w *world) steps() (next []world, err error) {
	isPermittedVoter := func(n node) bool {
		return w.isBehind(n) && n.permit.Release == w.release() && w.votes(n) && !n.isUnheard
	}
	if isTrusted := w.history != permit.Untried || !w.isUndone; w.isQuorum && isTrusted && w.count(isPermittedVoter) > 1 {
		return nil, errBudget
	}
	for i := range w.size {
		if w.isOrdered(i) {
			after := w.stop(i)
			next, err = append(next, after), errors.Join(err, w.judgeRestart(i, &after))
		}
	}
	var flapping []world
	for i, n := range w.nodes[:w.size] {
		switch after := w.proceed(i); {
		case after == *w:
		case w.edit == flaps && w.isOrdered(i): // or it could miss its order for ever
		case n.phase == warm && after.nodes[i].phase == starting:
			flapping = append(flapping, after)
		default:
			next = append(next, after)
		}
	}
	switch {
	case len(next) > 0:
		return next, err
	case len(flapping) > 0:
		return flapping, nil
	case w.reconcile(tick) != *w:
		return []world{w.reconcile(tick)}, nil
	}
	return nil, w.judgeRest()
}

func (w *world) judgeRestart(i int, after *world) error {
	n := w.nodes[i]
	othersTaken := w.count(func(n node) bool { return n.isTaken })
	if n.isTaken {
		othersTaken--
	}
	othersDown := after.count(func(n node) bool { return n.isTaken && n.phase < gone && !n.isFresh }) - 1
	// With a broken check, no report shows which members hang, or that a command votes although it has passed nowhere.
	isBlind := w.isCheckBroken && (w.hasHung || n.isNew && w.history == permit.Untried)
	// A member that fails its check may need the new addresses to work at all, so it cannot wait for a member that is down.
	mayBeStranded := w.edit == newAddresses && !w.passes(n)
	isSecondCanary := w.nodes[0].phase == off && w.nodes[0].permit == earlierPermit && !w.hasPassed && !w.isUndone
	switch {
	case isSecondCanary && w.passes(n):
		return errBudget
	case w.neverWorks() && !w.isUndone && othersTaken > 0:
		return errSpread
	case isBlind, !w.votes(n):
	case othersDown >= w.budget && (w.passes(n) || w.isCheckBroken):
		return errBudget
	case w.isQuorum && w.hasMajority() && !after.hasMajority() && !mayBeStranded:
		return errMajority
	}
	return nil
}

// callsPerson includes the calls for a lost majority, and for a new machine that passes no check in the time of a boot.
func (w *world) callsPerson() bool {
	neverServes := func(n node) bool { return n.isFresh && n.phase == settled }
	lacksMajority := w.isQuorum && w.count(w.passes) <= w.size/2
	return w.hasFailed || lacksMajority || w.count(neverServes) > 0
}

// judgeRest is for a state in which nothing more happens by itself.
func (w *world) judgeRest() error {
	isGood := w.isUndone || w.edit == goodProgram || w.edit == newAddresses
	hasLostData := w.isQuorum && w.count(func(n node) bool { return n.lacksData }) > 0
	hasExcuse := w.isCheckBroken || hasLostData || permit.HasLostTooMany(w.losses)
	switch {
	case w.count(w.isBehind) == 0:
	case isGood && !hasExcuse:
		return errNeedless
	case !w.callsPerson():
		return errStuck
	}
	return nil
}

// explain adds the way to a state.
func (v *visit) explain(err error) error {
	var way string
	for ; v != nil; v = v.from {
		way = "\n" + v.world.String() + way
	}
	return fmt.Errorf("%w:%s", err, way)
}

func (w *world) String() string {
	var text strings.Builder
	for _, n := range w.nodes[:w.size] {
		phase := [...]string{"settled", "warm", "starting", "stopping", "exiting", "off", "gone", "sold out"}[n.phase]
		fmt.Fprintf(&text, "%-32s|", phase+when(n.isNew, " new")+when(n.isFresh, " fresh")+when(n.isUnheard, " unheard")+when(n.permit.Release != "", " >"+n.permit.Release))
	}
	return text.String() + when(w.isUndone, " undone") + when(w.isCheckBroken, " broken check") + when(w.hasHung, " hung") + when(w.hasFailed, " failed")
}

func when(holds bool, text string) string {
	if holds {
		return text
	}
	return ""
}
