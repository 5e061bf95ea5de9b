// This file tests the timers with which machines end their own bill (M21).

package tasks

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// timers has the time at which each machine ends itself. It is nil if the provider starts none.
type timers map[provisioning.ExternalKey]time.Time

// timedCloud starts the timers that creates ask for.
type timedCloud struct {
	fakebackend.Lister
	w *world
}

func (c timedCloud) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	c.w.do(func() {
		if c.w.timers != nil && req.EndAfter > 0 {
			c.w.timers[req.Key] = time.Now().Add(req.EndAfter)
		}
	})
	return c.Lister.CreateLease(ctx, req)
}

func (all timers) field(m *machine) string {
	if all[m.key].IsZero() {
		return ""
	}
	return fmt.Sprintf("&timer=%.0f", time.Until(all[m.key]).Seconds())
}

// followTimer renews the timer of a machine with an answer, or lets it run out.
func (w *world) followTimer(m *machine, answer map[string]string) {
	seconds, err := strconv.Atoi(cmp.Or(answer["swactor_timer"], "2000000000"))
	switch end := w.timers[m.key]; {
	case end.IsZero():
	case time.Now().After(end):
		m.off, m.goneAt = true, time.Now()
		go w.cloud.Remove(m.key.Node) // without the lock
	case answer["order"] != "" && err == nil:
		w.timers[m.key] = time.Now().Add(time.Duration(seconds) * second)
	}
}

// cutFor lets no request reach the service for a time.
func (w *world) cutFor(d time.Duration) {
	routes := w.routes
	w.do(func() { w.routes = nil })
	w.pass(d)
	w.do(func() { w.routes = routes })
}

// withTimers plays a story with a task of two machines that need a sidecar. Their commands run for ever.
func withTimers(t *testing.T, kind members.Membership, task members.Task, story func(*world)) {
	withPrograms(t, func(w *world) {
		w.timers = timers{}
		w.addSidecar()
		w.addTask(2, kind, task, "head")
		w.setProgram("g", "v1", "check")
		w.useEdition(3)
		story(w)
	})
}

func TestOnlyATaskWithADeadlineAndItsSidecarsGetTimers(t *testing.T) {
	type needs = []provisioning.NodeGroupID
	limited := &members.Task{MaxDuration: hour}
	play(t, func(w *world) {
		w.timers = timers{}
		for _, g := range []members.Group{
			{ID: "timed-task", Task: limited, Needs: needs{"timed-sidecar", "head", "shared", "patient", "old-sidecar"}},
			{ID: "timed-gang", Task: limited, Membership: members.Gang, Needs: needs{"timed-sidecar"}},
			{ID: "timed-sidecar", Sidecar: true, Needs: needs{"timed-inner"}},
			{ID: "timed-inner", Sidecar: true},
			{ID: "head"},
			{ID: "service", Needs: needs{"shared"}},
			{ID: "shared", Sidecar: true, Needs: needs{"shared-inner"}},
			{ID: "shared-inner", Sidecar: true},
			{ID: "endless", Task: &members.Task{}, Needs: needs{"patient"}},
			{ID: "patient", Sidecar: true},
			{ID: "quorum", Membership: members.Quorum},
			{ID: "gang", Membership: members.Gang},
			{ID: "old-task", Task: limited, Edition: 2},
			{ID: "old-sidecar", Sidecar: true, Edition: 2},
			{ID: "unscripted", Task: limited},
		} {
			w.add(g.ID, 1, "")
			g.Edition = cmp.Or(g.Edition, 3)
			w.groups[len(w.groups)-1] = g
		}
		agent := provisioning.BootSpec{StartSwactorCommand: "agent"}
		w.config.Shape.Group("unscripted").Boot = agent
		w.addSpec("unkept", 1, agent)
		w.start()
		w.pass(10 * minute)
		require.Len(t, w.machines, len(w.config.Shape.Groups))
		for _, m := range w.machines {
			assert.Equal(t, m.is("timed-"), !w.timers[m.key].IsZero(), m.key.Node)
		}
	})
}

func TestWithoutTheServiceTheBillEndsAndTheResultIsUnknown(t *testing.T) {
	verify.Slow(t)
	for name, later := range map[string]time.Duration{"the same limit": 10 * minute, "a longer one": 9 * hour, "none": 0} {
		for _, kind := range []members.Membership{"", members.Gang} {
			t.Run(name+" "+string(kind), func(t *testing.T) {
				withTimers(t, kind, members.Task{MaxDuration: 10 * minute, MaxRestarts: 3}, func(w *world) {
					w.settle(3)
					w.stop()
					w.pass(66 * minute)
					require.Len(t, w.live(""), 3)
					w.pass(2 * minute)
					require.Empty(t, w.live(""))

					w.task().MaxDuration = later
					w.start()
					w.pass(2 * minute)
					assert.Contains(t, w.result().Failure, "result unknown")
					w.expect(1, 3, 3)
					w.retry()
					w.pass(8 * minute)
					assert.Equal(t, 3, w.working())
				})
			})
		}
	}
}

// At Compute Engine, a machine that has powered off is still listed.
func TestMachinesThatHavePoweredOffGetNoSuccessors(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 10 * minute}, func(w *world) {
		w.settle(3)
		w.stop()
		for _, m := range w.machines {
			w.do(func() { m.off = true })
			require.Equal(t, 1, w.cloud.Kill(m.key.Node))
		}
		w.pass(2 * hour)
		w.start()
		w.pass(2 * minute)
		assert.Contains(t, w.result().Failure, "result unknown")
		w.expect(1, 3, 3)
	})
}

func TestNothingIsRentedAfterTheDeadline(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 10 * minute}, func(w *world) {
		w.answerCreates(fakebackend.OutOfCapacity())
		w.start()
		w.pass(minute)
		w.stop()
		w.answerCreates(fakebackend.OK())
		w.pass(20 * minute)
		w.start()
		w.pass(2 * minute)
		w.expect(124, 0, 0)
	})
}

func TestTheMachinesOfTheLastRunDoNotGetTheTimeOfTheNext(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 10 * minute}, func(w *world) {
		w.settle(3)
		old := w.in("g-0")
		end := w.timers[old.key]
		require.NoError(t, w.c.PauseAll(w.t.Context()))
		w.config.Shape.Group("g").Shape.Image, w.task().MaxDuration = "v2", 12*hour
		w.task().Version = "next"
		w.restart()
		w.pass(2 * minute)
		require.Equal(t, "next", w.result().Version)
		require.Zero(t, old.termAt)
		assert.WithinDuration(t, end, w.timers[old.key], minute)
	})
}

func TestASuccessorThatIsNeverAnsweredEndsWithTheOthers(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: hour}, func(w *world) {
		w.settle(3)
		_, err := w.c.Replace("g-1", "")
		require.NoError(t, err)
		w.pass(minute)
		require.False(t, w.in("g-1").started)
		w.do(func() { assert.WithinDuration(t, w.timers[w.in("g-0").key], w.timers[w.in("g-1").key], 5*second) })
	})
}

func TestAnswersPutTheTimersOffUntilTheOutputsHaveArrived(t *testing.T) {
	verify.Slow(t)
	blocked := filepath.Join(t.TempDir(), "results")
	require.NoError(t, os.WriteFile(blocked, nil, 0o600))
	withTimers(t, "", members.Task{MaxDuration: 10 * minute, Outputs: blocked}, func(w *world) {
		w.settle(3)
		w.pass(80 * minute)
		require.Positive(t, w.in("g-0").failures)
		w.cutFor(2 * minute)
		require.NoError(t, os.Remove(blocked))
		w.pass(3 * minute)
		w.expect(124, 3, 3)
		files, err := filepath.Glob(filepath.Join(blocked, "g/latest/*/*"))
		require.NoError(t, err)
		assert.Len(t, files, 2)
	})
}

func TestANewLimitReachesTheTimers(t *testing.T) {
	for _, limit := range []time.Duration{3 * hour, 0} {
		withTimers(t, "", members.Task{MaxDuration: 10 * minute}, func(w *world) {
			w.exit = func(m *machine) (int, bool) { return 0, m.is("g") && m.age() >= 80*minute }
			w.settle(3)
			w.task().MaxDuration = limit
			w.restart()
			w.pass(minute)
			w.stop()
			w.pass(90 * minute)
			w.start()
			w.pass(3 * minute)
			w.expect(0, 3, 3)
		})
	}
}

func TestKeptMachinesEndThemselvesAndTheResultStays(t *testing.T) {
	for _, hasTimers := range []bool{true, false} {
		task := members.Task{MaxDuration: 9 * hour, KeepFor: 20 * minute, Outputs: t.TempDir()}
		withTimers(t, members.Gang, task, func(w *world) {
			if !hasTimers {
				w.timers = nil
			}
			w.exit = func(m *machine) (int, bool) { return 0, m.is("g") && m.age() >= minute }
			w.start()
			for range 100 { // the service leaves as soon as it may
				if w.pass(5 * second); w.result().EndsItself {
					break
				}
			}
			r := w.result()
			require.NotZero(t, r.IdleUntil)
			if require.Equal(t, hasTimers, r.EndsItself); !hasTimers {
				return
			}
			w.stop()
			w.pass(25 * minute)
			for _, m := range w.machines {
				assert.WithinRange(t, m.goneAt, r.IdleUntil, r.IdleUntil.Add(minute), m.key.Node)
			}
			w.start()
			w.pass(2 * minute)
			w.expect(0, 3, 3)
		})
	}
}

// Four lost machines would fail the new run if they counted as its own.
func TestTheNextRunAfterKeptMachinesHaveEnded(t *testing.T) {
	verify.Slow(t)
	for name, again := range map[string]func(*world){
		"an edit": func(w *world) { w.setProgram("g", "v2", "check"); w.start() },
		"a retry": func(w *world) { w.start(); w.retry() },
	} {
		for _, kind := range []members.Membership{"", members.Gang} {
			t.Run(name+" "+string(kind), func(t *testing.T) {
				withTimers(t, kind, members.Task{MaxDuration: hour, KeepFor: 10 * minute, Outputs: t.TempDir()}, func(w *world) {
					w.taskGroup().Count = 4
					w.exit = func(m *machine) (int, bool) { return 0, m.is("g") && m.age() >= minute }
					w.start()
					w.pass(8 * minute)
					w.stop()
					w.pass(15 * minute)
					require.Empty(t, w.live(""))
					again(w)
					w.pass(8 * minute)
					assert.Equal(t, [3]int{4, 10, 10}, [3]int{w.result().Done, len(w.machines), w.starts()}, "done, machines, starts")
				})
			})
		}
	}
}

// The backup has the timers of the shorter limit, and the machines cannot report at first.
func TestAnOldStoreDoesNotTakeSilenceForEndedTimers(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: 10 * minute}, func(w *world) {
		w.settle(3)
		backup := w.backUp()
		w.task().MaxDuration = 9 * hour
		w.restart()
		w.pass(minute)
		w.stop()
		w.pass(2 * hour)
		w.config.Store = backup
		w.start()
		w.cutFor(3 * minute)
		w.pass(5 * minute)
		assert.False(t, w.result().Over)
		assert.Equal(t, [2]int{3, 3}, [2]int{w.working(), w.starts()})
	})
}

func TestAGroupThatStopsBeingATaskGetsMachinesWithoutTimers(t *testing.T) {
	withTimers(t, "", members.Task{MaxDuration: hour}, func(w *world) {
		w.settle(3)
		old, head := w.live("g"), w.in("head")
		w.taskGroup().Task, w.taskGroup().Count = nil, 0
		w.restart()
		w.pass(10 * minute)
		assert.Zero(t, kept(old))
		w.stop()
		w.pass(2 * hour)
		assert.Equal(t, 3, w.working())
		assert.Same(t, head, w.in("head"))
	})
}
