package basics_test

import (
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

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

// rsChange changes one field of a group.
type rsChange struct {
	name string
	do   func(*provisioning.NodeGroupSpec)
}

// rsChanges returns a change of each field. Some neighbors mean the same, such as nil and an
// empty list.
func rsChanges() []rsChange {
	number := func(f float64) *float64 { return &f }
	return []rsChange{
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
	}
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

// holds checks that exactly the slots of the groups exist and are ready, each with one
// machine that was created for it.
func (w *steppedWorld) holds(groups ...provisioning.NodeGroupSpec) {
	t, want := w.t, rsWant(groups)
	machines, state := w.fake.Machines(), w.driver.Snapshot()
	require.Len(t, machines, len(want))
	require.Equal(t, len(want), state.Len())
	for _, m := range machines {
		n, _ := state.Node(m.Key.Node)
		require.True(t, n.Record.Ready, "%s is ready", m.Key.Node)
		require.Equal(t, m.Lease, n.Record.Lease)
		require.Equal(t, want[m.Key.Node], rsTemplate(n.Record.Spec), "the spec of %s", m.Key.Node)
		require.Equal(t, want[m.Key.Node], rsTemplate(w.bought[m.Key.Attempt]), "what was bought for %s", m.Key.Node)
	}
}

// A changed field replaces the nodes of its group, and no others. Another way to write the same
// value replaces none.
func TestChangedFieldReplacesTheNodesOfItsGroup(t *testing.T) {
	other, changes := rsGroup("x", 1), rsChanges()
	for i, change := range changes {
		t.Run(change.name, func(t *testing.T) {
			before := rsGroup("w", 2)
			w := newSteppedWorld(t, provisioning.Config{}, before, other)
			w.converge()
			for _, next := range []rsChange{change, changes[(i+1)%len(changes)]} {
				after, was := rsGroup("w", 2, next.do), w.driver.Snapshot()
				w.update(after, other)
				w.converge()
				w.holds(after, other)
				for n := range was.All() {
					now, _ := w.driver.Node(n.Record.Node)
					if n.Record.Group == other.GroupID || reflect.DeepEqual(rsPlain(before), rsPlain(after)) {
						require.Equal(t, n, now, next.name)
					} else {
						require.Greater(t, now.Attempt, n.Attempt, next.name)
					}
				}
				before = after
			}
		})
	}
}
