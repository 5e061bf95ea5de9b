//go:build proof

package provisioning

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/bits"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// The ladder is a table, in which a mistake is easy: a lost rule, two rules in
// the wrong order, an inverted condition, the action of a neighbor. The tests of
// the rules must detect each such mutant. If they do not detect one, it must be
// equivalent, and this is checked: it decides the same in every world of the
// exhaustive search.

// lmNoticing matches the tests that must detect mutants: those of the decisions,
// not those of the numbers of rules.
const lmNoticing = `^(TestRule_.*|TestLadderIsTotal)$`

func init() {
	flag.Func("ladder-mutant", "change the ladder to this mutant before the tests", func(name string) error {
		change, known := lmMutants()[name]
		if !known {
			return errors.New("there is no such mutant")
		}
		change()
		ladderIndex = indexLadder()
		return nil
	})
}

// lmNever is a set of conditions that no slot has.
const lmNever = absent | deleting

// lmMutants returns the functions that apply a mutant to the ladder, by the
// mutant's name.
func lmMutants() map[string]func() {
	mutants := make(map[string]func())
	for i := range ladder {
		r := &ladder[i]
		mutants[fmt.Sprintf("%v is dropped", r.Rule)] = func() { r.all = lmNever }
		mutants[fmt.Sprintf("%v backs off or not, the other way round", r.Rule)] = func() { r.backsOff = !r.backsOff }
		for c := r.all | r.none; c != 0; c &= c - 1 {
			bit := c & -c
			mutants[fmt.Sprintf("%v looks for the opposite of condition %d", r.Rule, bits.TrailingZeros32(uint32(bit)))] = func() {
				r.all, r.none = r.all^bit, r.none^bit
			}
			mutants[fmt.Sprintf("%v does not look for condition %d", r.Rule, bits.TrailingZeros32(uint32(bit)))] = func() {
				r.all, r.none = r.all&^bit, r.none&^bit
			}
		}
		for j := range i {
			other := &ladder[j]
			if j == i-1 {
				mutants[fmt.Sprintf("%v comes before %v", r.Rule, other.Rule)] = func() { *r, *other = *other, *r }
			}
			if r.action == other.action && r.operation == other.operation && (r.until == nil) == (other.until == nil) {
				continue // the same rule, or a wait for another deadline, see below
			}
			mutants[fmt.Sprintf("%v and %v do what the other does", r.Rule, other.Rule)] = func() {
				r.action, other.action = other.action, r.action
				r.operation, other.operation = other.operation, r.operation
				r.until, other.until = other.until, r.until
			}
		}
		for j := range ladder {
			if until := ladder[j].until; i != j && r.until != nil && until != nil {
				mutants[fmt.Sprintf("%v waits for the deadline of %v", r.Rule, ladder[j].Rule)] = func() { r.until = until }
			}
		}
	}
	return mutants
}

// lmEquivalent has the mutants that make no difference, and why.
var lmEquivalent = func() map[string]string {
	same := map[string]string{
		"R0 insert backs off or not, the other way round":          "a slot that is not in the state has no delay",
		"R13 lookup-endpoint does not look for condition 10":       "R12 has caught every slot without a lease",
		"R16 start-bootstrap does not look for condition 10":       "R12 has caught every slot without a lease",
		"R16 start-bootstrap does not look for condition 11":       "R13 has caught every leased slot without an endpoint",
		"R1 reap comes before R0 insert":                           "a slot that is not in the state is not destroyed",
		"R13 lookup-endpoint comes before R12 create-lease":        "only one of them wants a lease",
		"R15 await-bootstrap comes before R14 observe-convergence": "they want different stages",
		"R16 start-bootstrap comes before R15 await-bootstrap":     "they want different stages",
		"R19 check-machine comes before R16 start-bootstrap":       "they want different stages",
		"R19 check-machine does not look for condition 16":         "only a ready slot is to be checked",
		"R20 await-losses does not look for condition 16":          "earlier rules have caught every slot that is not ready",
		"R20 await-losses does not look for condition 17":          "R11 has caught every ready slot that does not seem lost",
	}
	for _, r := range ladder[slices.IndexFunc(ladder[:], func(r rule) bool { return r.Number == ruleAwaitBackoff }):] {
		same[fmt.Sprintf("%v backs off or not, the other way round", r.Rule)] = "R10 has caught every slot that backs off, or is what it gives way to"
	}
	return same
}()

// TestLadderMutants: every mutant of the ladder is detected or known to be
// equivalent.
func TestLadderMutants(t *testing.T) {
	verify.NotWithRace(t)
	require.NoError(t, lmTry(), "the ladder itself")
	mutants := lmMutants()
	names := slices.Sorted(maps.Keys(mutants))
	var mu sync.Mutex
	var survivors []string
	var wait sync.WaitGroup
	open := make(chan string)
	for range 2 {
		wait.Go(func() {
			for name := range open {
				err := lmTry("-ladder-mutant=" + name)
				var ended *exec.ExitError
				switch {
				case err == nil:
					mu.Lock()
					survivors = append(survivors, name)
					mu.Unlock()
				case !errors.As(err, &ended):
					t.Errorf("%s: %v", name, err)
				}
			}
		})
	}
	for _, name := range names {
		open <- name
	}
	close(open)
	wait.Wait()
	slices.Sort(survivors)
	for _, name := range survivors {
		if lmEquivalent[name] == "" {
			t.Errorf("no test detects that %s", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(lmEquivalent)) {
		require.Contains(t, survivors, name, "it is listed as equivalent, and is noticed or not there")
	}
	worlds := lmWorlds(t)
	for _, name := range survivors {
		if difference := worlds.difference(mutants[name]); difference != "" {
			t.Errorf("%s: it makes a difference: %s", name, difference)
		}
	}
	for _, r := range ladder[1 : len(ladder)-1] { // the comparison can find differences; without R0 decide panics
		if r.all&(draining|keptMachine) != 0 {
			continue // the worlds have no Drainer and no Health
		}
		name := fmt.Sprintf("%v is dropped", r.Rule)
		require.NotEmpty(t, worlds.difference(mutants[name]), name)
	}
	verify.AtLeast(t, "mutants of the ladder", len(mutants), 200)
	verify.Exactly(t, "of which noticed", len(mutants)-len(survivors), len(mutants)-len(lmEquivalent))
	verify.Exactly(t, "of which equivalent in every world", len(survivors), len(lmEquivalent))
	var pinned int // the number of worlds in the golden file
	_, err := fmt.Sscanf(exPinned(t)[worlds.title()], "%d worlds", &pinned)
	require.NoError(t, err)
	verify.Exactly(t, "worlds", len(worlds.codes), pinned)
}

// lmTry runs the tests that must detect a mutant, with more flags.
func lmTry(more ...string) error {
	return exec.Command(os.Args[0], append(more, "-test.run="+lmNoticing, "-test.failfast")...).Run()
}

// lmSearch is a search whose worlds are used to compare ladders.
type lmSearch struct{ *exSearch }

func lmWorlds(t *testing.T) lmSearch {
	s := exNewSearch(exWithLists(verify.Full())[1]) // of a token provider
	if v := s.run(); v != nil {
		t.Fatal(s.tell(v))
	}
	return lmSearch{s}
}

// lmVerdict is a complete decision.
type lmVerdict struct {
	rule      int
	action    ActionKind
	operation OperationKind
	until     instant
	fault     error
}

// verdict decides with the current ladder.
func (s *lmSearch) verdict(w *exWorld) lmVerdict {
	n := w.slots[0].node
	if !n.there && w.count == 0 {
		return lmVerdict{} // no slot
	}
	var real *node
	if n.there {
		real = n.real(0)
	}
	d := decide(real, exIf(w.count > 0, exTemplates[0]), exAt)
	v := lmVerdict{rule: d.Number, action: d.action, operation: d.operation, fault: d.fault}
	if d.until != nil && real != nil {
		v.until = d.until(real)
	}
	return v
}

// difference describes a world in which the changed ladder decides differently.
func (s *lmSearch) difference(change func()) string {
	whole := ladder
	back := func() {
		ladder = whole
		ladderIndex = indexLadder()
	}
	defer back()
	verdicts := make([]lmVerdict, len(s.codes))
	for i, code := range s.codes {
		w := code.decode(s.slots)
		verdicts[i] = s.verdict(&w)
	}
	change()
	ladderIndex = indexLadder()
	for i, code := range s.codes {
		w := code.decode(s.slots)
		if would := s.verdict(&w); would != verdicts[i] {
			back()
			return fmt.Sprintf("%+v and not %+v in %s, after %d events", would, verdicts[i], s.outline(&w), len(s.path(uint32(i))))
		}
	}
	return ""
}
