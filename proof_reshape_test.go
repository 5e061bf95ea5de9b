//go:build proof

package provisioning_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/trace"
	"github.com/swactor/provisioning/internal/verify"
)

// These tests change from any shape to any other, after Acto (Gu et al., SOSP
// 2023). Whatever the first shape was and however much of it existed, the
// cluster must reach exactly the second one and stay there. Slots that are the
// same in both shapes must not be touched.

// rsShape is a shape with its name.
type rsShape struct {
	name   string
	groups []provisioning.NodeGroupSpec
}

// rsGroup returns a group in which every field has a value.
func rsGroup(id provisioning.NodeGroupID, count int, changes ...func(*provisioning.NodeGroupSpec)) provisioning.NodeGroupSpec {
	number := func(f float64) *float64 { return &f }
	g := provisioning.NodeGroupSpec{GroupID: id, Count: count, Role: "worker", Provider: "fake",
		Shape: provisioning.NodeShape{Image: "v1", DiskGB: 10, GPUName: "small", MinGPURAMMB: number(1000), MinDownMbps: number(100), MinUpMbps: number(10),
			MinReliability: number(0.5), RequireVerified: true, ProviderLabels: map[string]string{"team": "a", "zone": "1"}},
		Boot: provisioning.BootSpec{SSHUser: "root", VerifyCommands: []string{"true", "uptime"}, StartSwactorCommand: "agent",
			StdoutSources: []string{"out"}, StderrSources: []string{"err"}, Env: map[string]string{"LEVEL": "1", "MODE": "x"},
			Args: []string{"-a", "-b"}, Mounts: []provisioning.Mount{{Source: "/data", Target: "/mnt"}}},
		SwarmJoin: provisioning.SwarmJoinTemplate{OrchSwactorAddr: "orch:1", JoinTokenRef: "vault/1"},
	}
	for _, change := range changes {
		change(&g)
	}
	return g
}

// rsShapes returns all shapes. They differ in their groups, in the counts of
// these, or in one field of one group. A few are equal.
func rsShapes() []rsShape {
	number := func(f float64) *float64 { return &f }
	w, x := rsGroup("w", 2), rsGroup("x", 1)
	shapes := []rsShape{
		{"nothing", nil},
		{"an empty group", []provisioning.NodeGroupSpec{rsGroup("w", 0)}},
		{"one node", []provisioning.NodeGroupSpec{rsGroup("w", 1)}},
		{"two nodes", []provisioning.NodeGroupSpec{w}},
		{"five nodes", []provisioning.NodeGroupSpec{rsGroup("w", 5)}},
		{"four of five nodes", []provisioning.NodeGroupSpec{rsGroup("w", 5, func(g *provisioning.NodeGroupSpec) { g.Except = []int{0} })}},
		{"three of four nodes", []provisioning.NodeGroupSpec{rsGroup("w", 4, func(g *provisioning.NodeGroupSpec) { g.Except = []int{1} }), x}},
		{"two groups", []provisioning.NodeGroupSpec{w, x}},
		{"the same the other way round", []provisioning.NodeGroupSpec{x, w}},
		{"the first one up", []provisioning.NodeGroupSpec{rsGroup("w", 4), x}},
		{"the first one down", []provisioning.NodeGroupSpec{rsGroup("w", 1), x}},
		{"the first one empty", []provisioning.NodeGroupSpec{rsGroup("w", 0), x}},
		{"the first one gone", []provisioning.NodeGroupSpec{x}},
		{"the second one up", []provisioning.NodeGroupSpec{w, rsGroup("x", 3)}},
		{"one up and one down", []provisioning.NodeGroupSpec{rsGroup("w", 1), rsGroup("x", 2)}},
		{"three groups", []provisioning.NodeGroupSpec{w, x, rsGroup("y", 1)}},
		{"six groups", []provisioning.NodeGroupSpec{rsGroup("f", 1), rsGroup("e", 1), w, x, rsGroup("d", 1), rsGroup("y", 1)}},
		{"the first one renamed", []provisioning.NodeGroupSpec{rsGroup("v", 2), x}},
		{"names that begin alike", []provisioning.NodeGroupSpec{rsGroup("w", 2), rsGroup("w-1", 2)}},
		{"counts and a field", []provisioning.NodeGroupSpec{rsGroup("w", 3, func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "v2" }), x}},
		{"both in another image", []provisioning.NodeGroupSpec{
			rsGroup("w", 2, func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "v2" }), rsGroup("x", 1, func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "v2" })}},
	}
	for _, c := range []struct {
		name string
		do   func(*provisioning.NodeGroupSpec)
	}{
		{"role", func(g *provisioning.NodeGroupSpec) { g.Role = "leader" }},
		{"no role", func(g *provisioning.NodeGroupSpec) { g.Role = "" }},
		{"provider", func(g *provisioning.NodeGroupSpec) { g.Provider = "other" }},
		{"image", func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "v2" }},
		{"instance type", func(g *provisioning.NodeGroupSpec) { g.Shape.InstanceType = "large" }},
		{"zone", func(g *provisioning.NodeGroupSpec) { g.Shape.Zone = "eu-a" }},
		{"region", func(g *provisioning.NodeGroupSpec) { g.Shape.Region = "eu" }},
		{"spot", func(g *provisioning.NodeGroupSpec) { g.Shape.Interruptible = true }},
		{"price", func(g *provisioning.NodeGroupSpec) { g.Shape.MaxPricePerHour = number(0.1) }},
		{"disk", func(g *provisioning.NodeGroupSpec) { g.Shape.DiskGB = 20 }},
		{"GPU", func(g *provisioning.NodeGroupSpec) { g.Shape.GPUName = "large" }},
		{"GPU memory", func(g *provisioning.NodeGroupSpec) { g.Shape.MinGPURAMMB = number(2000) }},
		{"no GPU memory", func(g *provisioning.NodeGroupSpec) { g.Shape.MinGPURAMMB = nil }},
		{"mbps down", func(g *provisioning.NodeGroupSpec) { g.Shape.MinDownMbps = number(200) }},
		{"mbps up", func(g *provisioning.NodeGroupSpec) { g.Shape.MinUpMbps = number(20) }},
		{"reliability", func(g *provisioning.NodeGroupSpec) { g.Shape.MinReliability = number(0.9) }},
		{"reliability 0", func(g *provisioning.NodeGroupSpec) { g.Shape.MinReliability = number(0) }},
		{"reliability -0", func(g *provisioning.NodeGroupSpec) { g.Shape.MinReliability = number(math.Copysign(0, -1)) }},
		{"no reliability", func(g *provisioning.NodeGroupSpec) { g.Shape.MinReliability = nil }},
		{"unverified", func(g *provisioning.NodeGroupSpec) { g.Shape.RequireVerified = false }},
		{"a label", func(g *provisioning.NodeGroupSpec) { g.Shape.ProviderLabels["zone"] = "2" }},
		{"a label more", func(g *provisioning.NodeGroupSpec) { g.Shape.ProviderLabels["rack"] = "1" }},
		{"no labels", func(g *provisioning.NodeGroupSpec) { g.Shape.ProviderLabels = nil }},
		{"empty labels", func(g *provisioning.NodeGroupSpec) { g.Shape.ProviderLabels = map[string]string{} }},
		{"user", func(g *provisioning.NodeGroupSpec) { g.Boot.SSHUser = "boot" }},
		{"a boot command", func(g *provisioning.NodeGroupSpec) { g.Boot.VerifyCommands[0] = "false" }},
		{"boot commands the other way round", func(g *provisioning.NodeGroupSpec) { slices.Reverse(g.Boot.VerifyCommands) }},
		{"start command", func(g *provisioning.NodeGroupSpec) { g.Boot.StartSwactorCommand = "agent2" }},
		{"stdout", func(g *provisioning.NodeGroupSpec) { g.Boot.StdoutSources = []string{"out", "out2"} }},
		{"stderr", func(g *provisioning.NodeGroupSpec) { g.Boot.StderrSources = nil }},
		{"env", func(g *provisioning.NodeGroupSpec) { g.Boot.Env["LEVEL"] = "2" }},
		{"env under another name", func(g *provisioning.NodeGroupSpec) { g.Boot.Env = map[string]string{"LEVEL": "x", "MODE": "1"} }},
		{"args", func(g *provisioning.NodeGroupSpec) { g.Boot.Args[1] = "-c" }},
		{"args in one", func(g *provisioning.NodeGroupSpec) { g.Boot.Args = []string{"-a-b"} }},
		{"no args", func(g *provisioning.NodeGroupSpec) { g.Boot.Args = nil }},
		{"empty args", func(g *provisioning.NodeGroupSpec) { g.Boot.Args = []string{} }},
		{"a mount", func(g *provisioning.NodeGroupSpec) { g.Boot.Mounts[0].Target = "/mnt2" }},
		{"a mount to read", func(g *provisioning.NodeGroupSpec) { g.Boot.Mounts[0].ReadOnly = true }},
		{"a mount more", func(g *provisioning.NodeGroupSpec) {
			g.Boot.Mounts = append(g.Boot.Mounts, provisioning.Mount{Source: "/a", Target: "/b"})
		}},
		{"whom to join", func(g *provisioning.NodeGroupSpec) { g.SwarmJoin.OrchSwactorAddr = "orch:2" }},
		{"join token", func(g *provisioning.NodeGroupSpec) { g.SwarmJoin.JoinTokenRef = "vault/2" }},
	} {
		shapes = append(shapes, rsShape{c.name, []provisioning.NodeGroupSpec{rsGroup("w", 2, c.do), x}})
	}
	return shapes
}

// rsWant returns the expected spec of each slot of a shape. It does not use the
// library's comparison of specs.
func rsWant(groups []provisioning.NodeGroupSpec) map[provisioning.LogicalNodeID]provisioning.NodeGroupSpec {
	want := map[provisioning.LogicalNodeID]provisioning.NodeGroupSpec{}
	for _, g := range groups {
		for i := range g.Count {
			if !slices.Contains(g.Except, i) {
				want[provisioning.LogicalNodeID(fmt.Sprintf("%s-%d", g.GroupID, i))] = rsPlain(g)
			}
		}
	}
	return want
}

// rsPlain returns the canonical form of a template.
func rsPlain(g provisioning.NodeGroupSpec) provisioning.NodeGroupSpec {
	g.RunID, g.Count, g.Except = "", 0, nil
	list := func(s []string) []string { return append([]string{}, s...) }
	texts := func(m map[string]string) map[string]string {
		plain := map[string]string{}
		maps.Copy(plain, m)
		return plain
	}
	for _, f := range []**float64{&g.Shape.MinGPURAMMB, &g.Shape.MinDownMbps, &g.Shape.MinUpMbps, &g.Shape.MinReliability} {
		if *f != nil && **f == 0 {
			*f = new(float64) // 0, not -0
		}
	}
	g.Shape.ProviderLabels, g.Boot.Env = texts(g.Shape.ProviderLabels), texts(g.Boot.Env)
	g.Boot.VerifyCommands, g.Boot.Args = list(g.Boot.VerifyCommands), list(g.Boot.Args)
	g.Boot.StdoutSources, g.Boot.StderrSources = list(g.Boot.StdoutSources), list(g.Boot.StderrSources)
	g.Boot.Mounts = append([]provisioning.Mount{}, g.Boot.Mounts...)
	return g
}

// rsTemplate returns the template from which a spec was made.
func rsTemplate(s provisioning.LogicalNodeSpec) provisioning.NodeGroupSpec {
	return rsPlain(provisioning.NodeGroupSpec{GroupID: s.GroupID, Role: s.Role, Provider: s.Provider, Shape: s.Shape, Boot: s.Boot,
		SwarmJoin: provisioning.SwarmJoinTemplate{OrchSwactorAddr: s.SwarmJoin.OrchSwactorAddr, JoinTokenRef: s.SwarmJoin.JoinTokenRef}})
}

// rsPhase is the progress of the first shape when the second one is set.
type rsPhase struct {
	name   string
	manual bool // bootstraps report only what the test makes them report
	// come drives the first shape to this phase. Every node exists then.
	come func(w *rsWorld)
	is   func(n provisioning.ManagedNode) bool
	// then, if not nil, runs after the second shape was set.
	then func(w *rsWorld)
}

type rsWorld struct {
	*mwWorld
	slots []provisioning.LogicalNodeID // of the first shape
}

// script sets the results of the next calls for every slot of the first shape.
func (w *rsWorld) script(kind provisioning.OperationKind, outcomes ...fakebackend.Outcome) {
	for _, slot := range w.slots {
		w.fake.Script(slot, kind, outcomes...)
	}
}

// lose makes all machines of the first shape lost.
func (w *rsWorld) lose() {
	for _, slot := range w.slots {
		w.fake.Remove(slot)
	}
	w.report()
}

var rsPhases = []rsPhase{
	{name: "at rest", is: func(n provisioning.ManagedNode) bool { return n.Record.Ready },
		come: func(w *rsWorld) { w.drive() }},
	{name: "before the first pass", come: func(*rsWorld) {}},
	{name: "a create hangs", is: func(n provisioning.ManagedNode) bool { return n.Pending.Kind == provisioning.CreateLease }, come: func(w *rsWorld) {
		w.script(provisioning.CreateLease, fakebackend.Hang())
		w.drive()
	}},
	{name: "a create hangs, and has bought, until it is out of time", is: func(n provisioning.ManagedNode) bool { return n.Pending.Kind == provisioning.CreateLease }, come: func(w *rsWorld) {
		w.script(provisioning.CreateLease, fakebackend.DoneHang())
		w.drive()
	}, then: func(w *rsWorld) { w.through(time.Minute) }},
	{name: "the answer of a create was lost", is: func(n provisioning.ManagedNode) bool { return n.Retry.Ambiguous == provisioning.CreateLease }, come: func(w *rsWorld) {
		w.script(provisioning.CreateLease, fakebackend.DoneAmbiguous())
		w.drive()
	}},
	{name: "creates are refused", is: func(n provisioning.ManagedNode) bool {
		return n.Retry.ConsecutiveFailures == 3 && !n.Retry.NextEffectAt.IsZero()
	}, come: func(w *rsWorld) {
		w.script(provisioning.CreateLease, fakebackend.Repeat(6, fakebackend.Quota())...)
		w.through(5 * time.Second)
	}, then: func(w *rsWorld) { w.through(10 * time.Second) }},
	{name: "a machine without an address", is: func(n provisioning.ManagedNode) bool {
		return n.Record.Stage == provisioning.StageLeaseCreated && !n.Retry.NextEffectAt.IsZero()
	}, come: func(w *rsWorld) {
		w.script(provisioning.CreateLease, fakebackend.OKNoEndpoint())
		w.script(provisioning.LookupEndpoint, fakebackend.Repeat(9, fakebackend.NotReady())...)
		w.through(3 * time.Second)
	}, then: func(w *rsWorld) { w.through(5 * time.Second) }},
	{name: "a start hangs", manual: true, is: func(n provisioning.ManagedNode) bool { return n.Pending.Kind == provisioning.StartBootstrap }, come: func(w *rsWorld) {
		w.script(provisioning.StartBootstrap, fakebackend.DoneHang())
		w.drive()
	}},
	{name: "bootstraps run", manual: true, is: func(n provisioning.ManagedNode) bool { return n.Record.Stage == provisioning.StageBootstrapRunning },
		come: func(w *rsWorld) { w.drive() }},
	{name: "joined, and not yet handed off", manual: true, is: func(n provisioning.ManagedNode) bool { return n.Record.Stage == provisioning.StageSwactorJoined }, come: func(w *rsWorld) {
		w.script(provisioning.BootstrapConvergenceObserved, fakebackend.Hang())
		w.drive()
		w.report()
		w.drive()
	}},
	{name: "lost, and the destroy hangs", is: func(n provisioning.ManagedNode) bool {
		return n.Intent == provisioning.Deleting && n.Pending.Kind == provisioning.DestroyLease
	}, come: func(w *rsWorld) {
		w.script(provisioning.DestroyLease, fakebackend.Hang())
		w.drive()
		w.lose()
		w.drive()
	}},
	{name: "lost, and waiting to begin anew", is: func(n provisioning.ManagedNode) bool {
		return n.Record.Stage == provisioning.StageDestroyed && !n.Retry.RestartAt.IsZero()
	}, come: func(w *rsWorld) {
		w.drive()
		w.lose()
		w.drive()
	}},
	{name: "going, while sessions are being cancelled", manual: true, is: func(n provisioning.ManagedNode) bool {
		return n.Intent == provisioning.Deleting && n.ActiveBootstrap != "" && !n.Retry.NextEffectAt.IsZero()
	}, come: func(w *rsWorld) {
		w.script(provisioning.CancelBootstrap, fakebackend.Ambiguous(), fakebackend.Hang())
		w.drive()
		w.update(nil)
		w.drive()
	}, then: func(w *rsWorld) { w.through(2 * time.Second) }},
	{name: "going, while destroys fail", is: func(n provisioning.ManagedNode) bool {
		return n.Intent == provisioning.Deleting && n.Record.Lease != "" && !n.Retry.NextEffectAt.IsZero()
	}, come: func(w *rsWorld) {
		w.script(provisioning.DestroyLease, fakebackend.Rejected(), fakebackend.Ambiguous())
		w.drive()
		w.update(nil)
		w.drive()
	}},
	{name: "paused at rest", is: func(n provisioning.ManagedNode) bool { return n.Record.Ready }, come: func(w *rsWorld) {
		w.drive()
		w.driver.Pause(context.Background())
		w.drive()
	}, then: rsResume},
	{name: "paused on the way", is: func(n provisioning.ManagedNode) bool {
		return n.Record.Stage == provisioning.StageLeaseCreated && n.Pending == nil
	}, come: func(w *rsWorld) {
		w.script(provisioning.CreateLease, fakebackend.OKNoEndpoint())
		w.script(provisioning.LookupEndpoint, fakebackend.NotReady())
		w.drive()
		w.driver.Pause(context.Background())
		w.drive()
	}, then: rsResume},
}

func rsResume(w *rsWorld) {
	bought := len(w.built)
	w.through(time.Hour)
	require.Len(w.t, w.built, bought, "nothing begins during a pause")
	w.driver.Resume(context.Background())
	w.drive()
}

// rsRun sets one shape, drives it to a phase, and sets another shape.
type rsRun struct {
	*rsWorld
	// before has the nodes at the time of the second shape.
	before map[provisioning.LogicalNodeID]provisioning.ManagedNode
}

func rsPlay(t require.TestingT, first, second rsShape, phase rsPhase) *rsRun {
	config := provisioning.Config{Retry: provisioning.RetryPolicy{OperationTimeout: 30 * time.Second, Jitter: -1}}
	world := mwNew(t, fakebackend.Config{ManualBootstrap: phase.manual}, config,
		provisioning.ClusterShape{RunID: "run", Generation: 1, Groups: first.groups}, mwHow{})
	w := &rsWorld{mwWorld: world, slots: slices.Sorted(maps.Keys(rsWant(first.groups)))}
	phase.come(w)
	run := &rsRun{w, map[provisioning.LogicalNodeID]provisioning.ManagedNode{}}
	for n := range w.driver.Snapshot().All() {
		run.before[n.Record.Node] = n
		require.True(t, phase.is(n), "%s is not as far as %q: %s", n.Record.Node, phase.name, trace.JSON(n))
	}
	if phase.is != nil {
		require.Len(t, run.before, len(w.slots))
	}
	w.update(second.groups)
	w.drive()
	w.rest("the second shape")
	if phase.then != nil {
		phase.then(w)
		w.rest("then")
	}
	w.settle()
	w.rest("in the end")
	return run
}

// rsJudge checks that the cluster reaches exactly the second shape and stays
// there. Slots that are the same in both shapes must have the same story as in a
// run without the change.
func rsJudge(t require.TestingT, first, second rsShape, phase rsPhase, control *rsRun) {
	run := rsPlay(t, first, second, phase)
	defer run.close()
	was, want := rsWant(first.groups), rsWant(second.groups)
	for slot := range want {
		if !reflect.DeepEqual(was[slot], want[slot]) {
			continue
		}
		require.Equal(t, control.stories[slot], run.stories[slot], "%s is the same in both shapes", slot)
		if phase.name == "at rest" || phase.name == "paused at rest" {
			n, _ := run.driver.Node(slot)
			require.Equal(t, run.before[slot], n, "%s is not touched", slot)
		}
	}
	run.holds(want)
	run.stays()
	run.update(nil)
	run.settle()
	require.Zero(t, run.fake.LiveTotal())
	run.holds(nil)
}

// holds checks that exactly these slots exist and are ready, each with one
// machine that was created for it.
func (r *rsRun) holds(want map[provisioning.LogicalNodeID]provisioning.NodeGroupSpec) {
	t := r.t
	machines := map[provisioning.LogicalNodeID]fakebackend.Machine{}
	for _, m := range r.fake.Machines() {
		require.NotContains(t, machines, m.Key.Node, "a second machine")
		machines[m.Key.Node] = m
	}
	s := r.driver.Snapshot()
	require.Equal(t, len(want), s.Len(), "slots")
	require.Len(t, machines, len(want))
	for n := range s.All() {
		slot := n.Record.Node
		require.Contains(t, want, slot)
		require.Equal(t, want[slot], rsTemplate(n.Record.Spec), "the spec of %s", slot)
		require.True(t, n.Record.Ready && n.Intent == provisioning.Active && n.Pending == nil, "%s is ready", slot)
		require.Equal(t, []any{n.Attempt, n.Record.Lease, false}, []any{machines[slot].Key.Attempt, machines[slot].Lease, machines[slot].Dead}, "the machine of %s", slot)
		require.Equal(t, want[slot], rsTemplate(r.built[n.Attempt]), "what was bought for %s", slot)
	}
	require.True(t, r.driver.Converged(r.shape.Generation))
	stats := r.executor.Stats()
	require.Equal(t, []int{len(want), 0, 0}, []int{stats.Attempts, stats.Running, stats.Queued}, "attempts, running and queued calls of the executor")
}

// stays checks that nothing changes for a month.
func (r *rsRun) stays() {
	state, effects := r.state(), len(r.effects)
	_, waits := r.driver.RequeueAt()
	require.False(r.t, waits, "nothing to wait for")
	for range 3 {
		r.fake.AdvanceTo(r.fake.Now().Add(10 * 24 * time.Hour))
		r.driver.Trigger()
		r.drive()
	}
	require.Equal(r.t, state, r.state())
	require.Len(r.t, r.effects, effects, "no call more")
}

// TestEveryShapeAfterEveryOther changes from every shape to every other in every
// phase. The short form uses each shape once as the first and once as the second
// one in each phase.
func TestEveryShapeAfterEveryOther(t *testing.T) {
	verify.NotWithRace(t)
	shapes := rsShapes()
	runs := 0
	for p, phase := range rsPhases {
		t.Run(phase.name, func(t *testing.T) {
			way := ""
			defer func() {
				if t.Failed() {
					t.Log("from", way)
				}
			}()
			for i, first := range shapes {
				way = fmt.Sprintf("%q to itself", first.name)
				control := rsPlay(t, first, first, phase)
				control.close()
				for j, second := range shapes {
					if !verify.Full() && j != (i+7*p+1)%len(shapes) {
						continue
					}
					way = fmt.Sprintf("%q to %q", first.name, second.name)
					rsJudge(t, first, second, phase, control)
					runs++
				}
			}
		})
	}
	verify.AtLeast(t, "shapes", len(shapes), 40)
	verify.AtLeast(t, "phases, of which one is at rest", len(rsPhases), 6)
	every := len(rsPhases) * len(shapes)
	if verify.Full() {
		every *= len(shapes)
	}
	verify.Exactly(t, "ways from a shape in a phase to a shape, all ending in it", runs, every)
}

// ivFault is a fault that can be added to a shape at a given place.
type ivFault struct {
	name  string
	field string
	// do adds the fault. It returns where the error must locate it: the group
	// and its position, or "" and -1 for the shape itself.
	do func(s *provisioning.ClusterShape, i int) (provisioning.NodeGroupID, int)
	// whole: the fault occurs once in a shape, at any place.
	whole bool
	// hosts: only the configured ValidateGroup finds the fault.
	hosts bool
}

// ivMaxNodes is the MaxNodes of the drivers in these tests.
const ivMaxNodes = 40

func ivFaults() []ivFault {
	var faults []ivFault
	inGroup := func(name, field string, do func(g *provisioning.NodeGroupSpec)) {
		faults = append(faults, ivFault{name: name, field: field, do: func(s *provisioning.ClusterShape, i int) (provisioning.NodeGroupID, int) {
			do(&s.Groups[i])
			return s.Groups[i].GroupID, i
		}})
	}
	inGroup("of another run", "runId", func(g *provisioning.NodeGroupSpec) { g.RunID = "another" })
	inGroup("of a run with a prefix", "runId", func(g *provisioning.NodeGroupSpec) { g.RunID = "run-1" })
	for name, id := range map[string]string{"empty": "", "too long": strings.Repeat("g", provisioning.MaxIDLength+1), "with a slash": "a/b",
		"with a line break": "a\nb", "with a null": "a\x00", "with a delete": "a\x7f", "with a C1 control": "a\u0085b", "not UTF-8": "a\xff"} {
		inGroup("name "+name, "groupId", func(g *provisioning.NodeGroupSpec) { g.GroupID = provisioning.NodeGroupID(id) })
	}
	inGroup("count -1", "count", func(g *provisioning.NodeGroupSpec) { g.Count = -1 })
	inGroup("smallest count", "count", func(g *provisioning.NodeGroupSpec) { g.Count = math.MinInt })
	inGroup("except -1", "except", func(g *provisioning.NodeGroupSpec) { g.Except = []int{-1} })
	inGroup("except twice", "except", func(g *provisioning.NodeGroupSpec) { g.Except = []int{0, 0} })
	inGroup("disk -1", "shape.diskGB", func(g *provisioning.NodeGroupSpec) { g.Shape.DiskGB = -1 })
	inGroup("smallest disk", "shape.diskGB", func(g *provisioning.NodeGroupSpec) { g.Shape.DiskGB = math.MinInt64 })
	for name, value := range map[string]float64{"NaN": math.NaN(), "infinite": math.Inf(1), "minus infinite": math.Inf(-1)} {
		inGroup("GPU memory "+name, "shape.minGPURAMMB", func(g *provisioning.NodeGroupSpec) { g.Shape.MinGPURAMMB = &value })
		inGroup("mbps down "+name, "shape.minDownMbps", func(g *provisioning.NodeGroupSpec) { g.Shape.MinDownMbps = &value })
		inGroup("mbps up "+name, "shape.minUpMbps", func(g *provisioning.NodeGroupSpec) { g.Shape.MinUpMbps = &value })
		inGroup("price "+name, "shape.maxPricePerHour", func(g *provisioning.NodeGroupSpec) { g.Shape.MaxPricePerHour = &value })
		inGroup("reliability "+name, "shape.minReliability", func(g *provisioning.NodeGroupSpec) { g.Shape.MinReliability = &value })
	}
	inGroup("unknown to ValidateGroup", "provider", func(g *provisioning.NodeGroupSpec) { g.Provider = "unknown" })
	faults[len(faults)-1].hosts = true
	faults = append(faults, ivFault{name: "twice", field: "groupId", do: func(s *provisioning.ClusterShape, i int) (provisioning.NodeGroupID, int) {
		again := s.Groups[i]
		again.Count = 0
		s.Groups = append(s.Groups, again)
		return again.GroupID, len(s.Groups) - 1
	}})
	for _, c := range []struct {
		name string
		more func(total int) int
	}{
		{"one slot too many", func(total int) int { return ivMaxNodes + 1 - total }},
		{"the largest count", func(int) int { return math.MaxInt }},
	} {
		faults = append(faults, ivFault{name: c.name, field: "groups", whole: true, do: func(s *provisioning.ClusterShape, i int) (provisioning.NodeGroupID, int) {
			total := 0
			for j, g := range s.Groups {
				if j != i {
					total += g.Count
				}
			}
			s.Groups[i].Count = c.more(total)
			return "", -1
		}})
	}
	faults = append(faults, ivFault{name: "the last generation", field: "generation", whole: true, do: func(s *provisioning.ClusterShape, _ int) (provisioning.NodeGroupID, int) {
		s.Generation = math.MaxUint64
		return "", -1
	}})
	slices.SortFunc(faults, func(a, b ivFault) int { return strings.Compare(a.name, b.name) })
	return faults
}

// ivBases returns the shapes to which faults are added.
func ivBases() []rsShape {
	return []rsShape{
		{"one group", []provisioning.NodeGroupSpec{rsGroup("w", 1)}},
		{"three groups", []provisioning.NodeGroupSpec{rsGroup("w", 2), rsGroup("x", 1), rsGroup("a", 1)}},
		{"many slots, an empty group", []provisioning.NodeGroupSpec{rsGroup("x", 0), rsGroup("w", 4), rsGroup("w-1", 2)}},
	}
}

// ivShape is a shape with its expected faults.
type ivShape struct {
	name   string
	shape  provisioning.ClusterShape
	faults []provisioning.ShapeFault // without their problem texts
	hosts  bool
}

// ivGeneration is the generation of the invalid shapes, except for those with an
// invalid generation.
const ivGeneration = 2

// ivCorpus returns every fault at every place of every base, and every two
// neighbors in the table at two places.
func ivCorpus() []ivShape {
	var corpus []ivShape
	for _, base := range ivBases() {
		add := func(name string, places []int, faults ...ivFault) {
			s := ivShape{name: base.name + ", " + name, shape: provisioning.ClusterShape{RunID: "run", Generation: ivGeneration, Groups: slices.Clone(base.groups)}}
			for k, f := range faults {
				group, place := f.do(&s.shape, places[k])
				s.faults = append(s.faults, provisioning.ShapeFault{Group: group, Position: place, Field: f.field})
				s.hosts = s.hosts || f.hosts
			}
			corpus = append(corpus, s)
		}
		faults := ivFaults()
		for k, f := range faults {
			for i := range base.groups {
				add(fmt.Sprintf("%s at %d", f.name, i), []int{i}, f)
				if f.whole && f.field == "generation" {
					break
				}
			}
			if next := faults[(k+1)%len(faults)]; len(base.groups) > 1 && !f.whole && !next.whole {
				add(f.name+" and "+next.name, []int{0, len(base.groups) - 1}, f, next)
			}
		}
	}
	return corpus
}

func ivConfig() provisioning.Config {
	return provisioning.Config{MaxNodes: ivMaxNodes, ValidateGroup: func(g provisioning.NodeGroupSpec) []provisioning.ShapeFault {
		if g.Provider == "unknown" {
			return []provisioning.ShapeFault{{Field: "provider", Problem: "is not known"}}
		}
		return nil
	}}
}

// found checks that the error has exactly these faults, in any order, each with
// a problem, and that its text names them.
func (s *ivShape) found(t *testing.T, err error) {
	var refusal *provisioning.ShapeError
	require.ErrorAs(t, err, &refusal)
	require.ErrorIs(t, err, provisioning.ErrInvalidShape)
	var faults []provisioning.ShapeFault
	for _, f := range refusal.Faults {
		require.NotEmpty(t, f.Problem)
		require.Contains(t, err.Error(), f.String())
		if f.Position >= 0 {
			require.Contains(t, f.String(), fmt.Sprintf("group %q (groups[%d]) %s", f.Group, f.Position, f.Field))
		}
		f.Problem = ""
		faults = append(faults, f)
	}
	require.ElementsMatch(t, s.faults, faults)
}

// TestEveryInvalidShapeIsRefused offers every shape of the corpus to a driver
// that is at work. Nothing may change. The driver must then converge to its
// current shape, and to a valid one with the refused generation.
func TestEveryInvalidShapeIsRefused(t *testing.T) {
	verify.NotWithRace(t)
	corpus := ivCorpus()
	first := rsShape{"", []provisioning.NodeGroupSpec{rsGroup("w", 3), rsGroup("x", 2)}}
	next := ivBases()[1]
	for _, s := range corpus {
		t.Run(s.name, func(t *testing.T) {
			_, err := provisioning.NewClusterDriver(s.shape, ivConfig())
			s.found(t, err)
			if !s.hosts && s.shape.Generation == ivGeneration && !strings.Contains(s.name, "one slot too many") {
				s.found(t, s.shape.Validate())
				_, err := provisioning.Expand(s.shape)
				s.found(t, err)
			}

			world := mwNew(t, fakebackend.Config{}, ivConfig(), provisioning.ClusterShape{RunID: "run", Generation: 1, Groups: first.groups}, mwHow{})
			defer world.close()
			driver := world.driver
			world.fake.Script("w-0", provisioning.CreateLease, fakebackend.Hang())
			world.fake.Script("w-1", provisioning.CreateLease, fakebackend.Rejected())
			world.fake.Script("x-0", provisioning.CreateLease, fakebackend.DoneAmbiguous())
			world.drive()
			known := func() []any {
				at, stored := driver.RequeueAt()
				ready, desired := driver.Progress()
				return []any{trace.JSON(driver.Snapshot()), at, stored, ready, desired, driver.Generation(), driver.ObservedGeneration(), driver.Converged(1), driver.Plan(world.fake.Now())}
			}
			before, effects := known(), len(world.effects)
			s.found(t, driver.UpdateDesired(context.Background(), s.shape))
			require.Equal(t, before, known())
			ran, err := driver.DriveNext(world.fake.Now(), world.submits)
			require.NoError(t, err)
			require.False(t, ran, "a refused shape queues no pass")
			driver.Trigger()
			world.drive()
			require.Equal(t, before, known(), "a pass later")
			require.Len(t, world.effects, effects)

			run := &rsRun{rsWorld: &rsWorld{mwWorld: world}}
			world.settle()
			run.holds(rsWant(first.groups))
			world.update(next.groups)
			world.settle()
			run.holds(rsWant(next.groups))
		})
	}
	verify.AtLeast(t, "invalid shapes refused, with nothing changed", len(corpus), 200)
}

// TestRefusedBeforeTheShapeIsLookedAt: for a shape of another run or with an old
// generation, no other fault is reported.
func TestRefusedBeforeTheShapeIsLookedAt(t *testing.T) {
	for _, s := range ivCorpus() {
		for _, c := range []struct {
			want   error
			change func(*provisioning.ClusterShape)
		}{
			{provisioning.ErrRunChanged, func(s *provisioning.ClusterShape) { s.RunID = "another" }},
			{provisioning.ErrGenerationRegressed, func(s *provisioning.ClusterShape) { s.Generation = 4 }},
		} {
			driver, err := provisioning.NewClusterDriver(provisioning.ClusterShape{RunID: "run", Generation: 5}, ivConfig())
			require.NoError(t, err)
			before := trace.JSON(driver.Snapshot())
			shape := s.shape
			c.change(&shape)
			err = driver.UpdateDesired(context.Background(), shape)
			require.ErrorIs(t, err, c.want, s.name)
			require.False(t, errors.Is(err, provisioning.ErrInvalidShape), s.name)
			require.Equal(t, before, trace.JSON(driver.Snapshot()))
			require.Equal(t, uint64(5), driver.Generation())
		}
	}
}
