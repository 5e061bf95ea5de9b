// This file runs a manager of clusters, whose machines have a database that follows the manual.

package baseline

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

type (
	process = memberstest.Process
	groups  = clusters.Groups
	keys    = []provisioning.ExternalKey
)

// world is a manager and its machines. Each cluster has a group "g".
type world struct {
	*clusterworld.World
	faults

	t *testing.T
	// crashes, if not nil, is asked at each start of a server, which ends if it returns true. Set it before Start.
	crashes  func(*process) bool
	founders atomic.Int32 // starts on a blank disk that have founded a database
	serving  sync.Map     // has the command of each machine that runs a server
	sick     sync.Map     // has the machines whose server fails its check
	off      sync.Map     // has the machines that are switched off
}

// play runs a story. The manager does not run yet.
func play(t *testing.T, story func(*testing.T, *world)) {
	verify.Slow(t)
	cryptotest.SetGlobalRandom(t, verify.Seed())
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t}
		w.World = clusterworld.New(t, w.outcomeOf)
		w.Exec = func(ctx context.Context, p *process) int {
			if w.run(ctx, p) {
				return 0
			}
			return 1
		}
		w.Config.OutageGrace = time.Hour
		story(t, w)
	})
}

// run reports whether a command has succeeded. Any name that it does not know is that of a server.
func (w *world) run(ctx context.Context, p *process) bool {
	switch p.Args[0] {
	case "job":
		time.Sleep(20 * time.Second)
		return true
	case "serves":
		_, serves := w.serving.Load(p.Key)
		_, isSick := w.sick.Load(p.Key)
		return serves && !isSick
	case "has data":
		_, err := p.ReadFile("data")
		return err == nil
	case "db":
		if p.Spec.Shape.Image == "bad" || w.getData(ctx, p) != nil {
			return false
		}
	}
	if w.crashes != nil && w.crashes(p) {
		return false
	}
	w.serving.Store(p.Key, p.Args[0])
	defer w.serving.Delete(p.Key)
	<-ctx.Done()
	return true
}

// getData fills a blank disk. A founder creates a database, and any other member copies it from one that is on.
func (w *world) getData(ctx context.Context, p *process) error {
	if _, err := p.ReadFile("data"); err == nil {
		return nil
	}
	if p.Env["SWACTOR_FOUNDING"] == "1" {
		w.founders.Add(1)
		return p.WriteFile("data", []byte("rows"))
	}
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		for _, key := range w.machines() {
			_, isOff := w.off.Load(key)
			if data, err := w.Machines.ReadFile(key, "data"); err == nil && !isOff && key.Run == p.Key.Run {
				return p.WriteFile("data", data)
			}
		}
	}
	return ctx.Err()
}

// running counts the machines on which a command serves.
func (w *world) running(command string) (n int) {
	for _, name := range w.serving.Range {
		if name == command {
			n++
		}
	}
	return n
}

func group(count int, image string, kind members.Group, commands members.Commands) groups {
	kind.Program = &members.Program{Commands: commands}
	return groups{"g": {Machines: provisioning.NodeGroupSpec{Count: count, Shape: provisioning.NodeShape{Image: image}}, Members: kind}}
}

func database(count int, image string) groups {
	return group(count, image, clusterworld.Quorum, members.Commands{Command: []string{"db"}, Health: []string{"has data"}})
}

func servers(count int, image string) groups {
	return group(count, image, clusterworld.Plain, members.Commands{Command: []string{"server"}})
}

func task(command string) groups {
	return group(1, "v1", clusterworld.Task, members.Commands{Command: []string{command}})
}

// ownAgents returns a group without a program. It needs [world.useOwnAgents].
func ownAgents(count int) groups {
	return groups{"g": {Machines: provisioning.NodeGroupSpec{Count: count, Boot: provisioning.BootSpec{StartSwactorCommand: "my-agent"}}}}
}

// edited changes the group "g" in place.
func edited(all groups, change func(*clusters.Group)) groups {
	g := all["g"]
	change(&g)
	all["g"] = g
	return all
}

func onSpot(g *clusters.Group) { g.Machines.Shape.Interruptible = true }

// useBackend gives later processes this backend in place of phonehome.
func (w *world) useBackend(b provisioning.EffectBackend) {
	w.Wrap = func(*phonehome.Backend) provisioning.EffectBackend { return b }
}

func (w *world) ownBackend() provisioning.EffectBackend {
	return fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: w.Cloud}}
}

func (w *world) useOwnAgents() { w.useBackend(w.ownBackend()) }

func (w *world) apply(name string, all groups) {
	w.t.Helper()
	require.NoError(w.t, w.Put(name, all))
}

// reach applies a Spec, and waits for it.
func (w *world) reach(name string, all groups) clusters.Cluster {
	w.t.Helper()
	w.apply(name, all)
	c, err := w.Await(name)
	require.NoError(w.t, err)
	return c
}

// reachMany creates n equal clusters, and returns the first.
func (w *world) reachMany(n int, all groups) clusters.Cluster {
	w.t.Helper()
	for i := range n {
		w.reach(customer(i), all)
	}
	return w.get(customer(0))
}

func customer(i int) string { return fmt.Sprint("customer-", i) }

func (w *world) get(name string) clusters.Cluster {
	w.t.Helper()
	c, err := w.Get(name)
	require.NoError(w.t, err)
	return c
}

// machines returns all that the provider has.
func (w *world) machines() (all keys) {
	for _, m := range w.Cloud.Machines() {
		all = append(all, m.Key)
	}
	return all
}

func (w *world) machinesOf(c clusters.Cluster) keys {
	return slices.DeleteFunc(w.machines(), func(k provisioning.ExternalKey) bool { return k.Run != c.RunID })
}

func (w *world) machinesIn(slots ...provisioning.LogicalNodeID) keys {
	return slices.DeleteFunc(w.machines(), func(k provisioning.ExternalKey) bool { return !slices.Contains(slots, k.Node) })
}

func (w *world) requireNoneDestroyed(machines keys) {
	w.t.Helper()
	require.NotEmpty(w.t, machines)
	for _, key := range machines {
		require.Zero(w.t, w.Cloud.DestroyedKey(key), "%v was destroyed", key)
	}
}

// silence keeps these machines from reaching the service, and lets all others through. The provider still lists them.
func (w *world) silence(machines ...provisioning.ExternalKey) {
	w.Cut(func(key provisioning.ExternalKey) bool { return slices.Contains(machines, key) })
}

func (w *world) switchOff(machines ...provisioning.ExternalKey) {
	for _, key := range machines {
		w.off.Store(key, true)
		w.Machines.PowerOff(key)
	}
}

func (w *world) switchOn(machines ...provisioning.ExternalKey) {
	for _, key := range machines {
		w.off.Delete(key)
		w.Machines.PowerOn(key)
	}
}

// alarms reports whether one of the alerts of a manager selects a condition.
func alarms(c condition.Condition) bool {
	return c.State == condition.Stalled || c.State == condition.Blocked && c.Reason != "Paused"
}

func (w *world) requireNoAlarm() {
	w.t.Helper()
	for _, name := range w.Names() {
		c := w.get(name).Condition
		require.False(w.t, alarms(c), "%s is %s (%s): %s", name, c.State, c.Reason, c.Message)
	}
}

// requireQuietFor lets time pass, in which no cluster may raise an alarm.
func (w *world) requireQuietFor(d time.Duration) {
	w.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Second) {
		w.requireNoAlarm()
	}
}

func (w *world) requireWaitReturnsAtOnce(name string) {
	w.t.Helper()
	began := time.Now()
	_, err := w.Await(name)
	require.NoError(w.t, err)
	require.LessOrEqual(w.t, time.Since(began), time.Second)
}
