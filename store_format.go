// This file chooses the oldest format of the records that can hold a shape.

package provisioning

import "reflect"

// formatOf returns 1 if a shape sets only fields of format 1, so that every release opens
// its store. A release that reads only format 1 would drop any other field, or call the
// store corrupt because of a digest.
func formatOf(shape ClusterShape) uint64 {
	known := reflect.DeepEqual(shape, ClusterShape{RunID: shape.RunID, Generation: shape.Generation, Groups: shape.Groups})
	for _, g := range shape.Groups {
		known = known && reflect.DeepEqual(g, inFormat1(g))
	}
	if known {
		return 1
	}
	return storeFormat
}

// inFormat1 returns the fields of a group that format 1 has. Never add one.
func inFormat1(g NodeGroupSpec) NodeGroupSpec {
	s, b, r := &g.Shape, &g.Boot, &g.Rollout
	mounts := b.Mounts[:0:0]
	for _, m := range b.Mounts {
		mounts = append(mounts, Mount{Source: m.Source, Target: m.Target, ReadOnly: m.ReadOnly})
	}
	return NodeGroupSpec{RunID: g.RunID, GroupID: g.GroupID, Role: g.Role, Count: g.Count, Except: g.Except, Provider: g.Provider,
		Shape: NodeShape{Image: s.Image, InstanceType: s.InstanceType, Region: s.Region, Interruptible: s.Interruptible,
			MaxPricePerHour: s.MaxPricePerHour, DiskGB: s.DiskGB, GPUName: s.GPUName, MinGPURAMMB: s.MinGPURAMMB, MinDownMbps: s.MinDownMbps,
			MinUpMbps: s.MinUpMbps, MinReliability: s.MinReliability, RequireVerified: s.RequireVerified, ProviderLabels: s.ProviderLabels},
		Boot: BootSpec{SSHUser: b.SSHUser, VerifyCommands: b.VerifyCommands, StartSwactorCommand: b.StartSwactorCommand,
			StdoutSources: b.StdoutSources, StderrSources: b.StderrSources, Env: b.Env, Args: b.Args, Mounts: mounts},
		SwarmJoin: SwarmJoinTemplate{OrchSwactorAddr: g.SwarmJoin.OrchSwactorAddr, JoinTokenRef: g.SwarmJoin.JoinTokenRef},
		Rollout:   Rollout{MaxUnavailable: r.MaxUnavailable, Surge: r.Surge, MinReadySeconds: r.MinReadySeconds, HaltAfter: r.HaltAfter},
	}
}
