// This file cuts the service off from its machines, which keep running.

package fleet

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

// outageRecords returns the keys of the memos about an outage.
func (w world) outageRecords() []string {
	return slices.DeleteFunc(w.Keys("cluster/"), func(key string) bool { return !strings.HasSuffix(key, "provisioning/outage") })
}

// messages is a log handler that keeps the texts.
type messages struct {
	mu    sync.Mutex
	texts []string
}

func (*messages) Enabled(context.Context, slog.Level) bool { return true }
func (m *messages) WithAttrs([]slog.Attr) slog.Handler     { return m }
func (m *messages) WithGroup(string) slog.Handler          { return m }

func (m *messages) Handle(_ context.Context, r slog.Record) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.texts = append(m.texts, r.Message)
	return nil
}

func (m *messages) count(part string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return strings.Count(strings.Join(m.texts, "\n"), part)
}

// startWithGrace starts the service with some clusters of one machine, and returns its log.
func (w world) startWithGrace(grace time.Duration, count int) *messages {
	log := new(messages)
	w.Config.OutageGrace, w.Config.Logger = grace, slog.New(log)
	w.Start()
	w.reach(web(1), numbered(count)...)
	return log
}

// cutAll also cuts off the machines that are yet to be rented. It returns the present ones.
func (w world) cutAll() keys {
	w.Cut(func(provisioning.ExternalKey) bool { return true })
	return w.working()
}

// working returns the machines of all clusters, apart from a witness.
func (w world) working() keys {
	machines := w.billed(w.Names()...)
	maps.DeleteFunc(machines, func(key provisioning.ExternalKey, _ bool) bool { return seam.IsWitness(key.Node) })
	return machines
}

// freeze silences the present machines of some clusters, and returns them.
func (w world) freeze(names ...string) keys {
	frozen := w.billed(names...)
	w.Cut(func(key provisioning.ExternalKey) bool { return frozen[key] })
	return frozen
}

// endCut requires that the cut has had its effect, and that all is as before soon after it.
func (w world) endCut(machines keys) {
	w.T.Helper()
	require.Zero(w.T, w.countUp(nil, w.Names()...))
	w.Cut(nil)
	time.Sleep(5 * time.Minute)
	require.Equal(w.T, len(machines), w.survivors(machines))
	require.Equal(w.T, machines, w.billed(w.Names()...))
	require.Equal(w.T, len(machines), w.countUp(nil, w.Names()...))
	require.Empty(w.T, w.outageRecords())
}

func TestOutageCostsManyClustersAsLittleAsOne(t *testing.T) {
	for _, count := range []int{1, 6} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.startWithGrace(time.Hour, 0)
				w.reach(web(6/count), numbered(count)...)
				machines := w.cutAll()
				time.Sleep(20 * time.Minute)
				w.endCut(machines)
			})
		})
	}
}

func TestOutageEndsNoWorkOfAnyKind(t *testing.T) {
	verify.Slow(t)
	of := func(count int, kind members.Group) clusters.Group { return clusterworld.Group(count, "work", kind) }
	head := of(1, clusterworld.Plain)
	kinds := []clusters.Groups{
		{"db": head, "workers": of(0, clusterworld.Client)},
		{"db": head, "job": of(1, members.Group{Task: &members.Task{MaxDuration: -1}, Needs: clusterworld.Client.Needs})},
		{"job": of(1, clusterworld.Task)},
		{"ranks": of(1, clusterworld.Gang)},
		{"ranks": of(2, members.Group{Task: &members.Task{MaxDuration: -1}, Membership: members.Gang})},
		{"db": of(1, clusterworld.Quorum)},
	}
	for name, c := range map[string]struct {
		minutes  int
		restarts []int
	}{
		"longer than a boot may take": {minutes: verify.Target(130, 35)},
		"a start hears nobody":        {minutes: 15, restarts: []int{0}},
		"restarts":                    {minutes: verify.Target(50, 20), restarts: []int{1, 5, 15, 16, 19}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.startWithGrace(3*time.Hour, 0)
				for i, name := range numbered(len(kinds)) {
					require.NoError(t, w.Put(name, kinds[i]))
				}
				within(t, 10*time.Minute, "the start", func() bool { return w.countUp(nil, w.Names()...) == 8 })
				time.Sleep(time.Minute)
				w.cutAll()
				require.NoError(t, w.Put("booting", clusters.Groups{"web": head, "job": of(1, clusterworld.Task)}))
				within(t, time.Minute, "the creates", func() bool { return w.Cloud.LiveTotal() == 10 })
				machines := w.billed(w.Names()...)
				for minute := range c.minutes {
					if slices.Contains(c.restarts, minute) {
						w.Start()
					}
					time.Sleep(time.Minute)
				}
				w.endCut(machines)
				require.Len(t, w.Started("work"), 10)
			})
		})
	}
}

func TestOutageKeepsAMachineThatCannotWithdrawASuspicion(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.startWithGrace(time.Hour, 3)
		machines := w.cutAll()
		time.Sleep(10 * time.Second)
		for key := range w.billed("c0") { // as after a failed health command
			w.get("c0").Controller.Deliver(provisioning.Observation{Kind: provisioning.NodeSuspected, Node: key.Node, Attempt: key.Attempt})
		}
		time.Sleep(20 * time.Minute)
		w.endCut(machines)
	})
}

func TestANegativeGraceKeepsNoMachineAndRentsNoWitness(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.startWithGrace(-1, 3)
		frozen := w.freeze(w.Names()...)
		time.Sleep(5 * time.Minute)
		require.Empty(t, w.outageRecords())
		require.Equal(t, frozen, w.billed(w.Names()...))
		within(t, 8*time.Minute, "the repairs", func() bool { return w.countUp(frozen, w.Names()...) == 3 })
	})
}

func TestOutageGraceCanBeSetDuringTheCut(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.startWithGrace(-1, 3)
		machines := w.cutAll()
		time.Sleep(7 * time.Minute)
		w.startWithGrace(time.Hour, 0)
		time.Sleep(13 * time.Minute)
		w.endCut(machines)
	})
}

func TestADamagedRecordOfAnOutageIsNoObstacle(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		log := w.startWithGrace(time.Hour, 3)
		machines := w.cutAll()
		time.Sleep(2 * time.Minute)
		require.Len(t, w.outageRecords(), 3)
		require.NoError(t, w.get("c0").Controller.SetMemos(t.Context(), provisioning.Record{Key: "provisioning/outage", Value: []byte("{")}))
		w.Start()
		time.Sleep(15 * time.Minute)
		require.Equal(t, 1, log.count("damaged"))
		w.endCut(machines)
	})
}

func TestOutageRisksOneMachineAfterItsGrace(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		log := w.startWithGrace(15*time.Minute, 2)
		require.NoError(t, w.Put("a-job", clusters.Groups{"job": clusterworld.Group(1, "work", clusterworld.Task)}))
		time.Sleep(2 * time.Minute)
		machines := w.cutAll()
		for range 4 {
			time.Sleep(10 * time.Minute)
			w.Start()
		}
		w.Cut(nil)
		time.Sleep(5 * time.Minute)
		require.Equal(t, 1, log.count("one silent machine is replaced"))
		require.Equal(t, 3, w.survivors(machines), "it has returned before its drain ran out")
		require.Equal(t, 3, w.countUp(nil, w.Names()...))
		require.Len(t, w.Started("work"), 1, "a job is the last choice")
	})
}

// The machines are really dead, and their successors work. A usual repair takes 12 minutes.
func TestOutageGraceDelaysNoRepairOfDeadMachines(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		clusters, frozen   int
		atProvider         func(*fakebackend.Backend, provisioning.LogicalNodeID) int
		newcomer, restarts bool
	}{
		"2 of 2":                   {clusters: 2, frozen: 2},
		"3 of 6":                   {clusters: 6, frozen: 3},
		"a zone is gone":           {clusters: 4, frozen: 3, atProvider: (*fakebackend.Backend).Remove},
		"a zone is listed as dead": {clusters: 4, frozen: 3, atProvider: (*fakebackend.Backend).Kill},
		"a newcomer works":         {clusters: 3, frozen: 3, newcomer: true},
		"a zone is still listed":   {clusters: 5, frozen: 3},
		"restarts":                 {clusters: 3, frozen: 3, restarts: true},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.startWithGrace(0, c.clusters)
				names := numbered(c.frozen)
				frozen := w.freeze(names...)
				startedAt := time.Now()
				time.Sleep(3 * time.Minute)
				for key := range frozen {
					if c.atProvider != nil {
						require.Equal(t, 1, c.atProvider(w.Cloud, fakebackend.InRun(key.Run, key.Node)))
					}
				}
				if c.newcomer {
					require.NoError(t, w.Put("newcomer", web(1)))
				}
				within(t, 11*time.Minute, "the repairs", func() bool {
					if c.restarts && time.Since(startedAt) >= 5*time.Minute {
						w.Start()
						startedAt = time.Now()
					}
					return w.countUp(frozen, names...) == c.frozen
				})
			})
		})
	}
}

// No witness gets through, but the successors do.
func TestOutageEndsByATrialInAnyKindOfGroup(t *testing.T) {
	verify.Slow(t)
	for name, groups := range map[string]clusters.Groups{
		"tasks": {"job": clusterworld.Group(1, "work", clusterworld.Task)},
		"gangs": {"ranks": clusterworld.Group(1, "work", clusterworld.Gang)},
		"heads": {"db": clusterworld.Group(1, "work", clusterworld.Plain), "workers": clusterworld.Group(0, "work", clusterworld.Client)},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.startWithGrace(15*time.Minute, 0)
				names := numbered(3)
				for _, name := range names {
					require.NoError(t, w.Put(name, groups))
				}
				within(t, 5*time.Minute, "the start", func() bool { return w.countUp(nil, names...) == 3 })
				frozen := w.billed(names...)
				w.Cut(func(key provisioning.ExternalKey) bool { return frozen[key] || seam.IsWitness(key.Node) })
				first := within(t, 22*time.Minute, "the trial", func() bool { return w.countUp(frozen, names...) > 0 })
				require.Greater(t, first, 14*time.Minute)
				require.Equal(t, 1, w.countUp(frozen, names...))
				within(t, 8*time.Minute, "the others", func() bool { return w.countUp(frozen, names...) == 3 })
			})
		})
	}
}

func TestOutageEndsWhenMostClustersReport(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.startWithGrace(time.Hour, 4)
		machines := w.cutAll()
		time.Sleep(15 * time.Minute)
		w.freeze("c0")
		time.Sleep(290 * time.Second)
		require.Equal(t, machines, w.working(), "the last cluster has five minutes to follow")
		within(t, 3*time.Minute, "its repair", func() bool { return w.countUp(machines, "c0") == 1 })
	})
}

// A zone has died with most of the clusters. They are databases, so nothing replaces their machines.
func TestDeadDatabasesDelayNoLaterRepair(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.startWithGrace(3*time.Hour, 1)
		w.reach(database(1), "db0", "db1", "db2")
		w.freeze("db0", "db1", "db2")
		time.Sleep(20 * time.Minute)
		frozen := w.freeze(w.Names()...)
		within(t, 13*time.Minute, "the repair of the server", func() bool { return w.countUp(frozen, "c0") == 1 })
	})
}

func TestOutageIgnoresMachinesWithoutPhonehome(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Wrap = func(*phonehome.Backend) provisioning.EffectBackend { return fakebackend.New(fakebackend.Config{}) }
		log := w.startWithGrace(time.Hour, 0)
		w.reach(clusters.Groups{"web": {Machines: provisioning.NodeGroupSpec{Count: 1}}}, numbered(3)...)
		time.Sleep(5 * time.Minute)
		require.Zero(t, log.count("fallen silent"))
	})
}
