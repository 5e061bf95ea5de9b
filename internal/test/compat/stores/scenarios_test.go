// This file has what is expected of the snapshot of every scenario.

package stores

import (
	"cmp"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// A scenario is a state in which a program is killed for an upgrade.
type scenario struct {
	name    string
	program program
	// upgraded, if not nil, takes the place of program after the kill, for an upgrade that comes with an edit.
	upgraded *program
	// reach leads from an empty store to that state. Only the recorder runs it.
	reach func(*world)
	// trouble goes on after the upgrade.
	trouble trouble
	// underWay has a pattern for each change that the first minutes have to make, such as "destroy w-* v1". They must make
	// no other one. See [cloud.note] and [disturbance].
	underWay []string
	// then, if not nil, runs in another new process. It checks what shows only later, or only through a call.
	then func(*world)
}

const firstMinutes = 10 * time.Minute

func TestScenarios(t *testing.T) {
	t.Parallel()
	released := releasedSnapshots(t)
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			for _, release := range slices.Sorted(maps.Keys(released[s.name])) {
				t.Run(release, func(t *testing.T) { s.open(t, released[s.name][release]) })
			}
			t.Run(fixture.Checkout, func(t *testing.T) { s.open(t, s.record(t)) })
		})
	}
	t.Cleanup(func() {
		if fixture.IsRecording() && !t.Failed() {
			all := map[string]snapshot{}
			recordings.Range(func(name, s any) bool {
				all[name.(string)] = s.(snapshot)
				return true
			})
			fixture.Keep(t, "scenarios.json.gz", fixture.Encode(t, all))
		}
	})
}

// decoded has the result of releasedSnapshots, which takes seconds and which several tests need.
var decoded struct {
	sync.Mutex
	snapshots map[string]map[string]snapshot
}

// releasedSnapshots returns the snapshots by the name of their scenario, and then by their release. Do not modify them.
func releasedSnapshots(t *testing.T) map[string]map[string]snapshot {
	decoded.Lock()
	defer decoded.Unlock()
	if decoded.snapshots == nil {
		decoded.snapshots = decodeSnapshots(t)
	}
	return decoded.snapshots
}

func decodeSnapshots(t *testing.T) map[string]map[string]snapshot {
	all := map[string]map[string]snapshot{}
	for _, s := range scenarios {
		all[s.name] = map[string]snapshot{}
	}
	for _, file := range fixture.Released(t, "scenarios*.json.gz") {
		for name, s := range fixture.Decode[map[string]snapshot](t, file.Content) {
			if _, isTaken := all[name][file.Release]; isTaken || all[name] == nil {
				t.Fatalf("%s has recorded the scenario %s twice, or the table lacks it", file.Release, name)
			}
			all[name][file.Release] = withLeases(s)
		}
	}
	return all
}

// recordings has the checkout's snapshot of each scenario that a test has needed so far.
var recordings sync.Map

// record returns the checkout's snapshot of a scenario.
func (s scenario) record(t *testing.T) snapshot {
	if kept, exists := recordings.Load(s.name); exists {
		return kept.(snapshot)
	}
	var taken snapshot
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, s.program)
		w.start()
		s.reach(w)
		taken = w.snapshot()
	})
	kept, _ := recordings.LoadOrStore(s.name, taken)
	return kept.(snapshot)
}

func (s scenario) open(t *testing.T, kept snapshot) {
	virtual := func(name string, f func(*testing.T)) { t.Run(name, func(t *testing.T) { synctest.Test(t, f) }) }
	if kept.Seen != nil { // the first snapshots of a manager lack it, and have a function then instead
		virtual("records", func(t *testing.T) {
			time.Sleep(time.Until(kept.At))
			view := viewOf(t, s.program, kept.Records)
			fixture.Whole(t, "view", withoutDroppedDefaults(t, kept.Seen, view), view)
		})
	}
	t.Run("state", func(t *testing.T) {
		for _, state := range kept.States {
			expectWholeState(t, state)
		}
	})
	t.Run("journal", func(t *testing.T) {
		for _, journal := range kept.Journals {
			expectWholeBill(t, journal)
			_, err := p.Replay(strings.NewReader(journal.Text)) // a difference is no error, since a release may correct a decision
			fixture.Must(t, err)
		}
	})
	virtual("first-minutes", func(t *testing.T) {
		w := s.resume(t, kept)
		w.wait(firstMinutes)
		w.expectChanges(s.underWay...)
	})
	if s.then != nil {
		virtual("then", func(t *testing.T) { s.then(s.resume(t, kept)) })
	}
}

func (s scenario) resume(t *testing.T, kept snapshot) *world {
	w := restore(t, *cmp.Or(s.upgraded, &s.program), kept)
	w.cloud.suffer(s.trouble)
	w.start()
	return w
}

func expectWholeState(t *testing.T, text json.RawMessage) {
	var state p.ClusterState
	fixture.Must(t, json.Unmarshal(text, &state))
	fixture.Whole(t, "state", text, &state)
}

func expectWholeBill(t *testing.T, j journal) {
	billed, err := p.BilledInJournal(strings.NewReader(j.Text))
	fixture.Must(t, err)
	fixture.Whole(t, "bill", j.Billed, billed)
}

// expectChanges expects that each change so far matches one of the patterns, and each pattern one of the changes. A witness
// may always be given back.
func (w *world) expectChanges(patterns ...string) {
	w.t.Helper()
	noted := w.cloud.noted()
	changes := slices.DeleteFunc(slices.Clone(noted), func(change string) bool { // a machine may report until it is gone
		machine, isRefusal := strings.CutPrefix(change, "refuse ")
		endsWitness := strings.HasPrefix(change, "destroy ") && strings.HasSuffix(change, "/witness-0")
		return endsWitness || isRefusal && slices.Contains(noted, "destroy "+machine)
	})
	matches := func(pattern, change string) bool {
		isMatch, err := path.Match(pattern, change)
		w.must(err)
		return isMatch
	}
	unexpected := slices.DeleteFunc(slices.Clone(changes), func(change string) bool {
		if machine, isDrain := strings.CutPrefix(change, "drain "); isDrain && slices.Contains(patterns, "destroy "+machine) {
			return true // It may or may not report before its destroy.
		}
		return slices.ContainsFunc(patterns, func(pattern string) bool { return matches(pattern, change) })
	})
	missing := slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool {
		return slices.ContainsFunc(changes, func(change string) bool { return matches(pattern, change) })
	})
	if len(unexpected) > 0 {
		w.t.Errorf("these changes were not under way: %q", unexpected)
	}
	if len(missing) > 0 {
		w.t.Errorf("these changes were under way, but do not go on: %q", missing)
	}
}
