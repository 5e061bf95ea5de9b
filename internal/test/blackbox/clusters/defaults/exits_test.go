// This file tests commands that keep exiting, although their spec has worked.

package defaults_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

// exitWorld has a group "app" whose command exits on the machines that a story chooses.
type exitWorld struct {
	*world
	first []fakebackend.Machine
	fault atomic.Pointer[exitFault]
}

type exitFault struct {
	hits    func(provisioning.ExternalKey) bool
	runTime time.Duration // of the command before each exit
}

func playExits(t *testing.T, count int, story func(*testing.T, *exitWorld)) {
	verify.Slow(t)
	play(t, func(t *testing.T, base *world) {
		w := &exitWorld{world: base}
		w.serve = w.runUntilFault
		w.begin(clusters.Groups{"app": servers(count, "v1", clusterworld.Plain)})
		w.first = w.Cloud.Machines()
		story(t, w)
	})
}

func (w *exitWorld) runUntilFault(ctx context.Context, p *memberstest.Process) {
	for began := time.Now(); ctx.Err() == nil; {
		if f := w.fault.Load(); f != nil && f.hits(p.Key) && time.Since(began) >= f.runTime {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(7 * time.Second):
		}
	}
}

func (w *exitWorld) fail(hits func(provisioning.ExternalKey) bool) {
	w.fault.Store(&exitFault{hits: hits})
}

// recover ends the fault, and requires that the group works again.
func (w *exitWorld) recover() {
	w.fault.Store(nil)
	w.soldOut.Store("none")
	time.Sleep(20 * time.Minute)
	require.Equal(w.T, len(w.first), w.count("app", members.Up))
	require.Equal(w.T, condition.Ready, w.cluster().Condition.State)
}

func (w *exitWorld) isFirst(key provisioning.ExternalKey) bool {
	return slices.ContainsFunc(w.first, func(m fakebackend.Machine) bool { return m.Key == key })
}

func TestAnOutsideOutageCostsOneMachineAtMost(t *testing.T) {
	for _, c := range []struct {
		count  int
		outage time.Duration
		lost   int
	}{{1, 3 * time.Minute, 0}, {20, 3 * time.Minute, 0}, {1, 20 * time.Minute, 1}, {20, 20 * time.Minute, 1}, {2, 3 * time.Hour, 1}, {4, 3 * time.Hour, 1}} {
		t.Run(fmt.Sprint(c.count, "/", c.outage), func(t *testing.T) {
			playExits(t, c.count, func(t *testing.T, w *exitWorld) {
				w.fail(everyMachine)
				time.Sleep(c.outage)
				assert.NotEqual(t, condition.Ready, w.cluster().Condition.State)
				w.recover()
				assert.Equal(t, c.lost, w.gone(w.first))
			})
		})
	}
}

func TestWeakEvidenceCondemnsNoFurtherMachine(t *testing.T) {
	for name, outage := range map[string]func(*exitWorld){
		"the provider is sold out": func(w *exitWorld) {
			w.soldOut.Store(everyImage)
			w.fail(everyMachine)
			time.Sleep(150 * time.Minute)
		},
		"one machine keeps its connection": func(w *exitWorld) {
			w.fail(func(key provisioning.ExternalKey) bool { return key != w.first[0].Key })
			time.Sleep(90 * time.Minute)
		},
		"the command runs for minutes before each exit": func(w *exitWorld) {
			for i := range w.first { // so they do not exit together
				w.fault.Store(&exitFault{runTime: 8 * time.Minute, hits: func(key provisioning.ExternalKey) bool {
					return slices.ContainsFunc(w.first[:i+1], func(m fakebackend.Machine) bool { return m.Key == key })
				}})
				time.Sleep(2 * time.Minute)
			}
			w.fault.Store(&exitFault{runTime: 8 * time.Minute, hits: everyMachine})
			time.Sleep(90 * time.Minute)
		},
		"the service restarts": func(w *exitWorld) {
			w.fail(everyMachine)
			for range 5 {
				time.Sleep(17 * time.Minute)
				w.Start()
			}
		},
		"some machines recover later than the others": func(w *exitWorld) {
			w.fail(everyMachine)
			time.Sleep(30 * time.Minute)
			w.fail(func(key provisioning.ExternalKey) bool { return key == w.first[1].Key || key == w.first[3].Key })
			time.Sleep(5 * time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			playExits(t, 5, func(t *testing.T, w *exitWorld) {
				outage(w)
				w.recover()
				assert.Equal(t, 1, w.gone(w.first))
			})
		})
	}
}

func TestTheConditionSaysWhyMachinesThatKeepExitingStay(t *testing.T) {
	playExits(t, 3, func(t *testing.T, w *exitWorld) {
		w.fail(everyMachine)
		time.Sleep(5 * time.Minute)
		assert.Contains(t, w.cluster().Condition.Message, "keeps exiting on 3 of 3 machines")
		assert.Contains(t, w.cluster().Condition.Message, "one machine is replaced as a test")
		time.Sleep(30 * time.Minute)
		assert.Equal(t, condition.Stalled, w.cluster().Condition.State)
		assert.Equal(t, condition.CommandExits, w.cluster().Condition.Reason)
		assert.Contains(t, w.cluster().Condition.Message, "the others follow once the command has worked on a new one")
	})
}

func TestABrokenMachineGoesAfterItsTolerance(t *testing.T) {
	for _, count := range []int{1, 2, 5} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			playExits(t, count, func(t *testing.T, w *exitWorld) {
				w.fail(func(key provisioning.ExternalKey) bool { return key == w.first[0].Key })
				time.Sleep(9 * time.Minute)
				assert.Zero(t, w.gone(w.first))
				time.Sleep(5 * time.Minute)
				assert.False(t, w.exists(w.first[0].Key))
				assert.Equal(t, 1, w.gone(w.first))
				assert.Equal(t, count, w.count("app", members.Up))
			})
		})
	}
}

// All disks fill up at the same time.
func TestBrokenMachinesFollowATestThatWorks(t *testing.T) {
	playExits(t, 5, func(t *testing.T, w *exitWorld) {
		w.fail(w.isFirst)
		time.Sleep(20 * time.Minute)
		assert.Equal(t, 1, w.gone(w.first))
		time.Sleep(12 * time.Minute)
		assert.Equal(t, 5, w.gone(w.first))
		assert.Equal(t, 5, w.count("app", members.Up))
	})
}

func TestAnImageWhoseCommandExitsHaltsWithoutATolerance(t *testing.T) {
	playExits(t, 5, func(t *testing.T, w *exitWorld) {
		w.fail(func(key provisioning.ExternalKey) bool { return !w.isFirst(key) })
		require.NoError(t, w.Put("c", clusters.Groups{"app": servers(5, "bad", clusterworld.Plain)}))
		time.Sleep(4 * time.Minute)
		assert.Equal(t, condition.RolloutHalted, w.cluster().Condition.Reason)
	})
}
