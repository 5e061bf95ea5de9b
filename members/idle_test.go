// This file plays each trouble twice: with a keeper that has gone idle, and with one that is kept awake. The machines and the
// provider have to see the same in both, within an interval.

package members_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/memberscript"
	"github.com/swactor/provisioning/internal/test/memberworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

type guest = memberworld.Machine

// idleWorld has the group "g", which gets into trouble, and one that needs it or is needed.
type idleWorld struct {
	*memberworld.World[*guest]
	keeper      atomic.Pointer[members.Keeper]
	store       slowStore
	isKeptAwake bool
	seen        map[string]time.Duration // when each fact first held, counted from the trouble
}

type slowStore struct {
	fakebackend.Store
	delay atomic.Int64
}

func (s *slowStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	time.Sleep(time.Duration(s.delay.Load()))
	return s.Store.Commit(ctx, changes)
}

func (w *idleWorld) add(count int, g members.Group) {
	g.Program = &members.Program{Commands: members.Commands{Command: []string{"work"}, Health: []string{"check"}}}
	w.Groups = append(w.Groups, g)
	w.AddSpec(g.ID, count, provisioning.BootSpec{})
}

func withClient(count int, kind members.Membership) func(*idleWorld) {
	return func(w *idleWorld) {
		w.add(count, members.Group{ID: "g", Membership: kind})
		w.add(1, members.Group{ID: "client", Needs: []provisioning.NodeGroupID{"g"}})
	}
}

func withSidecar(kind members.Membership, task members.Task) func(*idleWorld) {
	return func(w *idleWorld) {
		w.add(2, members.Group{ID: "g", Membership: kind, Task: &task, Needs: []provisioning.NodeGroupID{"sidecar"}})
		w.add(1, members.Group{ID: "sidecar", Sidecar: true})
	}
}

// awaitIdle ends at the same time in both plays.
func (w *idleWorld) awaitIdle() {
	w.Pass(6 * time.Minute)
	require.Equal(w.T, !w.isKeptAwake, w.keeper.Load().IsSkipping(), "whether the keeper is idle")
}

func (w *idleWorld) facts() (all []string) {
	rented := make(map[provisioning.LogicalNodeID]int)
	for _, m := range w.Machines {
		rented[m.Key.Node]++
		note := func(holds bool, fact string) {
			if holds {
				all = append(all, fmt.Sprintf("machine %d of %s %s", rented[m.Key.Node], m.Key.Node, fact))
			}
		}
		note(true, "is rented")
		note(m.Running, fmt.Sprint("runs start ", m.Starts))
		note(m.Started && !m.Running, fmt.Sprint("has ended start ", m.Starts))
		note(strings.Contains(m.List, "suspected"), "knows of a suspect")
		note(!m.TermAt.IsZero(), "drains")
		note(m.IsGone(), "is gone")
	}
	return all
}

func playIdle(t *testing.T, isKeptAwake bool, setUp, trouble func(*idleWorld)) map[string]time.Duration {
	w := &idleWorld{isKeptAwake: isKeptAwake, seen: make(map[string]time.Duration)}
	synctest.Test(t, func(t *testing.T) {
		w.World = memberworld.New(t, func() *guest { return new(guest) })
		defer w.Close()
		w.Config.Store, w.Script = &w.store, memberscript.Features{TimesExits: true, TakesPrograms: true}
		w.Wire = func(p *memberworld.Process) { w.keeper.Store(p.Keeper) }
		w.Config.Retry.Jitter = -1 // it depends on the attempts, which two groups draw in any order
		w.IsStranded = func(*guest) bool { return false }
		setUp(w)
		w.Start()
		go func() {
			for isKeptAwake {
				select {
				case <-time.After(time.Second):
					w.keeper.Load().KeepAwake()
				case <-t.Context().Done():
					return
				}
			}
		}()
		w.awaitIdle()
		began := time.Now()
		w.Watch = func() {
			for _, fact := range w.facts() {
				if _, isOld := w.seen[fact]; !isOld {
					w.seen[fact] = time.Since(began)
				}
			}
		}
		w.Do(w.Watch)
		time.Sleep(time.Second / 2) // between two ticks of the keeper
		synctest.Wait()
		trouble(w)
	})
	return w.seen
}

func (w *idleWorld) call(f func(context.Context, *provisioning.Controller, provisioning.NodeGroupID) error) {
	require.NoError(w.T, f(w.T.Context(), w.Controller, "g"))
}

func (w *idleWorld) update(id provisioning.NodeGroupID, change func(*provisioning.NodeGroupSpec)) {
	require.NoError(w.T, w.Controller.Update(w.T.Context(), func(s *provisioning.ClusterShape) { change(s.Group(id)) }))
}

func (w *idleWorld) succeed() { w.Each("g", func(m *guest) { m.Exit(0) }) }

func TestAnIdleKeeperReactsInTime(t *testing.T) {
	verify.Slow(t)
	quorum, gang, head := withClient(3, members.Quorum), withClient(2, members.Gang), withClient(1, "")
	shares := withSidecar("", members.Task{MaxDuration: -1})
	empty := func(s *provisioning.NodeGroupSpec) { s.Count = 0 }
	for _, c := range []struct {
		name     string
		setUp    func(*idleWorld)
		reaction string
		trouble  func(*idleWorld)
	}{
		{"network cut", quorum, "machine 1 of client-0 knows of a suspect", func(w *idleWorld) { w.In("g-0").Cut = true }},
		{"failed check", head, "machine 1 of client-0 knows of a suspect", func(w *idleWorld) { w.Healthy = func(m *guest) bool { return !m.Is("g") } }},
		{"power cut", gang, "machine 2 of g-0 is rented", func(w *idleWorld) { w.In("g-0").SwitchOff() }},
		{"success", shares, "machine 1 of sidecar-0 is gone", (*idleWorld).succeed},
		{"end of KeepFor", withSidecar("", members.Task{MaxDuration: -1, KeepFor: 127 * time.Second}), "machine 1 of g-0 is gone", (*idleWorld).succeed},
		{"deadline", withSidecar(members.Gang, members.Task{MaxDuration: 427 * time.Second}), "machine 1 of g-0 is gone", func(*idleWorld) {}},
		{"Cancel", shares, "machine 1 of sidecar-0 is gone", func(w *idleWorld) { w.call(members.Cancel) }},
		{"Restart", head, "machine 1 of g-0 runs start 2", func(w *idleWorld) { w.call(members.Restart) }},
		{"Retry", shares, "machine 2 of g-0 runs start 1", func(w *idleWorld) {
			w.succeed()
			w.awaitIdle()
			w.call(members.Retry)
		}},
		{"new version", shares, "machine 2 of g-0 runs start 1", func(w *idleWorld) {
			w.succeed()
			w.awaitIdle()
			w.update("g", func(s *provisioning.NodeGroupSpec) { s.Shape.Image = "v2" })
		}},
		{"Erase", quorum, "machine 1 of g-0 is gone", func(w *idleWorld) {
			w.update("g", empty)
			w.Pass(time.Minute)
			w.call(members.Erase)
		}},
		{"teardown", head, "machine 1 of g-0 is gone", func(w *idleWorld) {
			go func() { assert.NoError(w.T, w.Controller.Teardown(w.T.Context())) }()
		}},
		{"pause", head, "machine 1 of g-0 runs start 2", func(w *idleWorld) {
			require.NoError(w.T, w.Controller.Pause(w.T.Context()))
			w.call(members.Restart)
			w.Pass(time.Minute)
			require.NoError(w.T, w.Controller.Resume(w.T.Context()))
		}},
		{"failing store", shares, "machine 1 of sidecar-0 is gone", func(w *idleWorld) {
			w.store.Fail(errors.New("the disk is full"))
			w.succeed()
			w.Pass(time.Minute)
			require.Len(w.T, w.Live("g"), 2, "the result is not stored")
			w.store.Fail(nil)
		}},
		// The sidecar goes idle while the task waits to store its timeout. The task has no machine whose end would wake it.
		{"slow store", func(w *idleWorld) {
			withSidecar("", members.Task{MaxRestarts: 1, MaxDuration: 41*time.Minute + 7*time.Second})(w)
			w.add(1, members.Group{ID: "head"})
			w.Groups[0].Needs = append(w.Groups[0].Needs, "head")
		}, "machine 1 of sidecar-0 is gone", func(w *idleWorld) {
			w.update("head", empty)
			w.Each("g", func(m *guest) { m.Exit(1) })
			w.Pass(35 * time.Minute)
			require.Empty(w.T, w.Live("g"), "the shares have waited for their head for too long")
			w.store.delay.Store(int64(7300 * time.Millisecond))
			w.Pass(time.Minute)
			w.store.delay.Store(0)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			story := func(w *idleWorld) {
				c.trouble(w)
				w.Pass(5 * time.Minute)
			}
			idle, awake := playIdle(t, false, c.setUp, story), playIdle(t, true, c.setUp, story)
			require.Positive(t, idle[c.reaction], c.reaction)
			// Groups that look at the same moment do so in any order, which may cost an interval.
			assert.InDeltaMapValues(t, awake, idle, float64(memberscript.Interval), "awake: %v\nidle: %v", awake, idle)
		})
	}
}
