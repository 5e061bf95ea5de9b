// This file lists the states in which one build hands a store to the other.

package compat

import (
	"testing"
	"time"

	p "github.com/swactor/provisioning"
)

// shape is the configuration of the service, the same at each start. It sets every field.
func shape() p.ClusterShape {
	return p.ClusterShape{RunID: "farm", Groups: []p.NodeGroupSpec{{
		GroupID: "w", Count: 3, Role: "rôle", Rollout: p.Rollout{Surge: 1, MaxUnavailable: p.Percent(25), MinReadySeconds: 60, HaltAfter: 2},
		Shape: p.NodeShape{Image: "v1", InstanceType: "large", Region: "north", Interruptible: true, MaxPricePerHour: new(0.35), DiskGB: 40,
			GPUName: "G 1", MinGPURAMMB: new(24e3), MinDownMbps: new(100.0), MinUpMbps: new(0.0), MinReliability: new(0.99), RequireVerified: true,
			ProviderLabels: map[string]string{"team": "ci"}},
		Boot: p.BootSpec{SSHUser: "ops", VerifyCommands: []string{"test -d /a && true"}, StartSwactorCommand: "agent", StdoutSources: []string{"/o"},
			StderrSources: []string{"/e"}, Env: map[string]string{"A": "<\"日本\">\n", "B": ""}, Args: []string{"-x", ""},
			Mounts: []p.Mount{{Source: "/s", Target: "/t", ReadOnly: true}}},
		SwarmJoin: p.SwarmJoinTemplate{OrchSwactorAddr: "orch.invalid:1", JoinTokenRef: "ref"},
	}, {GroupID: "Plain é-1", Count: 2, Except: []int{0}}}}
}

const nothing = "rented [], destroyed []"

var format1 = suite{
	configure: func(s *service) p.ControllerConfig { return p.ControllerConfig{Shape: shape(), Backend: s.cloud} },
	begin: func(s *service) {
		s.expect(11*time.Minute, "rented [Plain é-1-1: w-0:v1 w-1:v1 w-2:v1], destroyed []")
	},
	states: states,
}

func TestWriteStates(t *testing.T) { format1.write(t) }
func TestReadStates(t *testing.T)  { format1.read(t) }

var states = []state{
	{"ready", func(*service) {}, func(s *service) { s.expect(2*time.Hour, nothing) }},
	{"scaled-by-update", func(s *service) { s.count(6) }, func(s *service) { s.expect(2*time.Hour, nothing) }},
	{"except",
		func(s *service) { s.update(func(c *p.ClusterShape) { s.must(c.Release("w-1")) }) },
		func(s *service) { s.expect(2*time.Hour, nothing) }},
	{"ambiguous-create",
		func(s *service) { s.cloud.set("answers are lost"); s.count(5) },
		func(s *service) { s.expect(2*time.Hour, nothing) }},
	{"create-in-flight",
		func(s *service) { s.cloud.set("creates hang"); s.count(5) },
		func(s *service) { s.expect(2*time.Hour, nothing) }},
	{"ambiguous-and-unwanted",
		func(s *service) { s.cloud.set("answers are lost"); s.count(4); s.count(3) },
		func(s *service) { s.expect(5*time.Minute, "rented [], destroyed [w-3:v1]") }},
	{"booting",
		func(s *service) { s.cloud.set("agents are silent"); s.count(4) },
		func(s *service) { s.expect(2*time.Hour, nothing) }},
	{"sold-out",
		func(s *service) { s.cloud.set("sold out"); s.count(4); s.wait(10 * time.Minute) },
		func(s *service) { s.expect(2*time.Hour, "rented [w-3:v1], destroyed []") }},
	{"missing-from-lists",
		func(s *service) { s.vanish("w-1"); s.wait(6 * time.Minute) },
		func(s *service) { s.expect(2*time.Hour, "rented [w-1:v1], destroyed []") }},
	{"mid-rollout",
		func(s *service) { s.image("v2"); s.wait(80 * time.Second) },
		func(s *service) { s.expectRestOfRollout("v2") }},
	{"halted",
		func(s *service) { s.image("bad"); s.wait(time.Hour) },
		func(s *service) { s.expect(2*time.Hour, nothing); s.image("v1") }},
	{"draining",
		func(s *service) { s.cloud.set("nodes work"); s.count(2); s.wait(30 * time.Minute) },
		func(s *service) { // the hour of DrainTimeout neither ends early nor begins again
			s.cloud.set("nodes work")
			s.expect(25*time.Minute, nothing)
			s.expect(10*time.Minute, "rented [], destroyed [w-2:v1]")
		}},
	{"paused",
		func(s *service) { s.must(s.Pause(s.ctx)); s.count(4) },
		func(s *service) { s.expectPause("rented [w-3:v1], destroyed []") }},
	{"paused-all",
		func(s *service) { s.must(s.PauseAll(s.ctx)); s.count(1) },
		func(s *service) { s.expectPause("rented [], destroyed [w-1:v1 w-2:v1]") }},
	{"store-older-than-machines",
		func(s *service) {
			s.cloud.rent(p.CreateLeaseRequest{Key: p.ExternalKey{Run: "farm", Node: "w-7", Attempt: 50}})
			s.wait(time.Hour)
		},
		func(s *service) { s.expectPause("rented [], destroyed [w-7:]") }},
	{"teardown",
		func(s *service) { s.cloud.set("destroys fail"); go s.Teardown(s.ctx); s.wait(time.Minute) },
		func(s *service) { s.expect(2*time.Hour, "rented [], destroyed [Plain é-1-1: w-0:v1 w-1:v1 w-2:v1]") }},
}
