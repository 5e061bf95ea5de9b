//go:build linux

package statedirs

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
)

// fixtures has the scenarios of each release that had provisiond.
var fixtures = map[string][]string{
	"19ca36e9": {"runners"},
	"85e4f813": {"cluster-1"},
	"8c218144": {"cluster-2"},
	"ddca8b1e": {"cluster-3"},
	"029b608a": {"cluster-3"},
	"b6ea7df5": {"runners", "cluster-1", "cluster-3", "cloud-1", "cloud-2", "tasks-2", "tasks-3", "switchover", "unreplaced"},
	"0b19f77b": {"runners-3", "cluster-3", "cloud-3", "tasks-3", "switchover", "unreplaced", "choices"},
}

// TestTakeover starts the checkout on the state directory of a release, beside machines that run the release's scripts.
func TestTakeover(t *testing.T) {
	t.Parallel()
	for release, names := range fixtures {
		for _, name := range names {
			t.Run(release+"-"+name, func(t *testing.T) {
				t.Parallel()
				l, recorded := open(t, release+"-"+name)
				l.revive(recorded.Tapes)
				l.takeOver(recorded)
				scenarios[name].proceed(l)
				l.expectSteady()
			})
		}
	}
}

// TestTwoStartsStoreNoDefault expects that the store gains no policy which the file lacks, and that a start on what the
// first one has written disturbs no machine either.
func TestTwoStartsStoreNoDefault(t *testing.T) {
	t.Parallel()
	for _, fixture := range []string{"b6ea7df5-runners", "b6ea7df5-cluster-3"} {
		t.Run(fixture, func(t *testing.T) {
			t.Parallel()
			l, recorded := open(t, fixture)
			before := l.storedShape()
			l.revive(recorded.Tapes)
			for range 2 {
				l.takeOver(recorded)
				l.expectSteady()
				l.kill()

				after := l.storedShape()
				l.assert(len(after.Groups) == len(before.Groups), "the store has the same groups")
				for _, now := range after.Groups {
					was := before.Group(now.GroupID)
					l.assert(was != nil && now.Count == was.Count, "%s keeps its count", now.GroupID)
					l.assert(isUnsetOr(now.Rollout.MaxUnavailable, was.Rollout.MaxUnavailable), "%s gains no maxUnavailable", now.GroupID)
					l.assert(isUnsetOr(now.Rollout.HaltAfter, was.Rollout.HaltAfter), "%s gains no haltAfter", now.GroupID)
					l.assert(isUnsetOr(now.Health.ToleranceSeconds, was.Health.ToleranceSeconds), "%s gains no tolerance", now.GroupID)
					l.assert(isUnsetOr(now.Health.MaxUnreplaced, was.Health.MaxUnreplaced), "%s gains no maxUnreplaced", now.GroupID)
				}
			}
		})
	}
}

func isUnsetOr[T comparable](value, other T) bool {
	var unset T
	return value == unset || value == other
}

// storedShape reads the shape from the store. The service must not be running.
func (l *lab) storedShape() provisioning.ClusterShape {
	store, err := boltstore.OpenWait(l.t.Context(), l.state+"/store.db")
	must(l.t, err)
	defer func() { must(l.t, store.Close()) }()
	var stored struct{ Shape provisioning.ClusterShape }
	for record, err := range store.Load(l.t.Context()) {
		must(l.t, err)
		if record.Key == "shape" {
			must(l.t, json.NewDecoder(bytes.NewReader(record.Value)).Decode(&stored)) // a checksum follows
		}
	}
	l.assert(len(stored.Shape.Groups) > 0, "the store has a shape with groups")
	return stored.Shape
}

// TestRestore does what the manual says after the loss of the state directory, with the backup of a release.
func TestRestore(t *testing.T) {
	t.Parallel()
	for _, fixture := range []string{"85e4f813-cluster-1", "b6ea7df5-cluster-3", "0b19f77b-cluster-3"} {
		t.Run(fixture, func(t *testing.T) {
			t.Parallel()
			l, recorded := open(t, fixture)
			password := l.read("provisiond.state/page-password")
			must(t, os.Rename(l.state+"/machines", l.dir+"/backup/machines"))
			l.remove("provisiond.state")
			must(t, os.Rename(l.dir+"/backup", l.state))
			l.revive(recorded.Tapes)
			l.takeOver(recorded)
			l.assert(l.read("provisiond.state/page-password") == password, "the page keeps its password")
		})
	}
}

func TestEachArchiveIsTested(t *testing.T) {
	archives, err := filepath.Glob("testdata/*.tar.*")
	must(t, err)
	for _, archive := range archives {
		name, _, _ := strings.Cut(filepath.Base(archive), ".")
		release, scenario, _ := strings.Cut(name, "-")
		if !slices.Contains(slices.Concat(fixtures[release], stoppedFixtures[release]), scenario) && powerCuts[name] == nil {
			t.Errorf("no test opens %s", archive)
		}
	}
}

// open unpacks a fixture for the checkout's provisiond.
func open(t *testing.T, fixture string) (*lab, notes) {
	program, err := buildCheckout()
	must(t, err)
	l := newLab(t, program, fixture)
	return l, l.unpack(fixture)
}

// revive boots each machine that has a tape for the first time again, and waits until it is where the recording has ended.
func (l *lab) revive(played tapes) {
	recorded := l.occupants()
	l.relay.play(played)
	for _, m := range l.machines() {
		tape := played[m.key.Token()]
		if tape == nil {
			continue
		}
		l.remove("starts/" + m.slot())
		must(l.t, os.RemoveAll(m.dir))
		provider, err := l.provider(filepath.Dir(m.dir), tape.UserData, "woken_agent="+tape.Agent) // or it would draw another ID
		must(l.t, err)
		_, err = provider.CreateLease(l.t.Context(), provisioning.CreateLeaseRequest{Key: m.key})
		must(l.t, err)
	}
	l.relay.awaitCaughtUp()
	l.await("the same commands run as in the recording", func() bool { return maps.Equal(l.occupants(), recorded) })
}

// takeOver expects that the checkout finds the whole fleet, serves its machines, and disturbs none.
func (l *lab) takeOver(recorded notes) {
	var was status
	must(l.t, json.Unmarshal(recorded.Status, &was))
	l.freeze()
	l.start()
	l.relay.awaitServed()
	l.awaitNoObjection(func() string {
		got, want := l.status().facts(), was.facts()
		if slices.Equal(got, want) {
			return ""
		}
		return fmt.Sprintf("the status has\n%s\nand had\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	})
	l.expectEmptyPlan()
}
