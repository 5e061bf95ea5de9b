// This file lists the states that need format 2 of the records: those with a Zone, a
// Health, a Capacity and a spending cap.

package compat

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
)

// richShape sets every field that 3c5f824 has added.
func richShape() p.ClusterShape {
	return p.ClusterShape{RunID: "farm", MaxSpendPerHour: 20, Groups: []p.NodeGroupSpec{{
		GroupID: "w", Count: 3, Shape: p.NodeShape{Image: "v1", Zone: "b"}, Rollout: p.Rollout{Surge: 1, MinReadySeconds: 60, HaltAfter: 2},
		Health: p.Health{ToleranceSeconds: 1800, MaxAgeSeconds: 10 * 24 * 3600, KeepFailedSeconds: 3 * 3600},
		Capacity: p.Capacity{Spread: true, ReturnAfterSeconds: 600, KeepStandIns: true, Alternatives: []p.Alternative{
			{Name: "spot", PricePerHour: 1, Shape: p.NodeShape{Zone: "a", Interruptible: true}},
			{Name: "on-demand", PricePerHour: 3, Rank: 1, Provider: "cloud"},
		}},
	}}}
}

// market is a cloud with zones, prices and health checks. Its machines have images like "v1@a".
type market struct{ *cloud }

func (m market) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	spot := req.Spec.Shape.Interruptible
	if spot && m.has("spot is sold out") {
		return p.CreateLeaseResult{}, p.Rejected(p.ErrCapacity)
	}
	req.Spec.Shape.Image += "@" + req.Spec.Shape.Zone
	result, err := m.cloud.CreateLease(ctx, req)
	if err == nil && spot {
		result.PricePerHour = 0.75
	}
	return result, err
}

func (m market) CheckNode(_ context.Context, req p.CheckNodeRequest) error {
	if m.has(string(req.Key.Node) + " is sick") {
		return errors.New("no answer")
	}
	return nil
}

var format2 = suite{
	configure: func(s *service) p.ControllerConfig {
		return p.ControllerConfig{Shape: richShape(), Backend: market{s.cloud}}
	},
	begin:  func(s *service) { s.expect(time.Hour, "rented [w-0:v1@a w-1:v1@a w-2:v1@a], destroyed []") },
	states: format2States,
}

func TestWriteFormat2(t *testing.T) { format2.write(t) }
func TestReadFormat2(t *testing.T)  { format2.read(t) }

var format2States = []state{
	{"priced", func(*service) {}, func(s *service) {
		s.expect(2*time.Hour, nothing)
		if spend := s.Status().SpendPerHour; spend != 3*0.75 {
			s.t.Fatalf("the spend is %v, want that of the reported prices", spend)
		}
	}},
	{"aging", func(s *service) {
		s.update(func(c *p.ClusterShape) { c.Group("w").Health.MaxAgeSeconds = 10 * 3600 })
		s.expect(6*time.Hour, nothing)
	}, func(s *service) { // the age neither jumps nor begins again
		s.expect(time.Hour, nothing)
		s.expectReplaced(3*time.Hour, 3, "v1@a v1@a v1@a")
	}},
	{"outranked",
		func(s *service) {
			s.cloud.set("spot is sold out")
			s.count(4)
			s.expect(5*time.Minute, "rented [w-3:v1@b], destroyed []")
		},
		func(s *service) { s.expect(time.Hour, "rented [w-4:v1@a], destroyed [w-3:v1@b]") }},
	{"capped",
		func(s *service) {
			s.update(func(c *p.ClusterShape) { c.MaxSpendPerHour, c.Group("w").Count = 3, 4 })
			s.expect(time.Minute, nothing)
		},
		func(s *service) {
			s.expect(2*time.Hour, nothing)
			s.update(func(c *p.ClusterShape) { c.MaxSpendPerHour = 20 })
			s.expect(time.Hour, "rented [w-3:v1@a], destroyed []")
		}},
	{"stand-in-stays",
		func(s *service) {
			s.image("v2")
			s.expectReplaced(time.Hour, 3, "v2@a v2@a v2@a")
			s.assert(len(s.Driver().Covers("w")) > 0, "a stand-in covers a slot")
		},
		func(s *service) { s.expect(2*time.Hour, nothing) }},
	{"stand-ins-mid-rollout",
		func(s *service) { s.image("v2"); s.wait(80 * time.Second); s.expectImages("v1@a v1@a v2@a v2@a") },
		func(s *service) { s.expectReplaced(2*time.Hour, 2, "v2@a v2@a v2@a") }},
	{"fallback-with-alternatives",
		func(s *service) {
			s.update(func(c *p.ClusterShape) { g := c.Group("w"); g.Shape.Image, g.Health.KeepFailedSeconds = "bad", 0 })
			s.wait(time.Hour)
			s.assert(s.halted(), "the rollout is halted")
		},
		func(s *service) { // a repair gets the old image, from whichever alternative is open
			s.cloud.set("spot is sold out")
			s.vanish("w-1")
			s.wait(time.Hour)
			s.expectImages("v1@a v1@a v1@b")
			s.cloud.set("")
			s.image("v1")
			s.expectReplaced(time.Hour, 1, "v1@a v1@a v1@a")
		}},
	{"suspected",
		func(s *service) { s.cloud.set("w-1 is sick"); s.expect(20*time.Minute, nothing) },
		func(s *service) { // ten minutes of the tolerance are left
			s.cloud.set("w-1 is sick")
			s.wait(20 * time.Minute)
			s.assert(s.Status().Groups[0].Kept == 1, "the sick machine has left and is kept")
			s.cloud.set("")
			s.expectReplaced(4*time.Hour, 1, "v1@a v1@a v1@a")
		}},
	{"kept",
		func(s *service) {
			s.cloud.set("w-1 is sick")
			s.wait(90 * time.Minute)
			s.assert(s.Status().Groups[0].Kept == 1, "a machine is kept")
		},
		func(s *service) { // two of its three hours are left
			s.expect(110*time.Minute, nothing)
			s.expectReplaced(20*time.Minute, 1, "v1@a v1@a v1@a")
		}},
	{"noticed",
		func(s *service) {
			s.assert(s.LeaseEnds(s.key("w-1").Token(), 12*time.Hour), "the notice is taken")
			s.wait(time.Minute)
		},
		func(s *service) {
			s.expect(8*time.Hour, nothing)
			s.expectReplaced(3*time.Hour+30*time.Minute, 1, "v1@a v1@a v1@a")
		}},
	{"retired",
		func(s *service) {
			s.cloud.set("nodes work")
			s.must(s.Retire(s.ctx, s.key("w-1"), "disk <é>"))
			s.wait(10 * time.Minute)
		},
		func(s *service) {
			s.cloud.set("nodes work")
			s.expect(30*time.Minute, nothing)
			s.cloud.set("")
			s.expectReplaced(10*time.Minute, 1, "v1@a v1@a v1@a")
		}},
	{"stopped-drain",
		func(s *service) {
			s.cloud.set("nodes work")
			s.count(2)
			s.wait(30 * time.Minute)
			s.must(s.PauseAll(s.ctx))
			s.expect(2*time.Hour, nothing)
		},
		func(s *service) { // half of the hour of DrainTimeout is left
			s.cloud.set("nodes work")
			s.expect(time.Hour, nothing)
			s.must(s.Resume(s.ctx))
			s.expect(25*time.Minute, nothing)
			s.expect(10*time.Minute, "rented [], destroyed [w-2:v1@a]")
		}},
}

func (s *service) assert(holds bool, what string) {
	s.t.Helper()
	if !holds {
		s.t.Fatalf("it is not true that %s; the machines are %v, and the cluster says: %v", what, s.machines(), s.ExplainCluster())
	}
}

func (s *service) halted() bool { return s.Status().Groups[0].Halted > 0 }

func (s *service) key(slot p.LogicalNodeID) p.ExternalKey {
	e, _ := s.Explain(slot)
	return p.ExternalKey{Run: "farm", Node: slot, Attempt: e.Attempt}
}

func (s *service) machines() map[p.ProviderLeaseID]machine {
	defer s.cloud.lock()()
	return maps.Clone(s.cloud.Machines)
}

// images returns the image of each machine, in order.
func (s *service) images() (images []string) {
	for _, m := range s.machines() {
		images = append(images, m.Image)
	}
	slices.Sort(images)
	return images
}

func (s *service) expectImages(want string) {
	s.t.Helper()
	s.assert(strings.Join(s.images(), " ") == want, "the images are "+want)
}

// expectReplaced expects that n of the present machines go within d, and that the given
// images remain. It leaves open which slots the new machines take.
func (s *service) expectReplaced(d time.Duration, n int, images string) {
	s.t.Helper()
	gone := s.machines()
	s.wait(d)
	for lease := range s.machines() {
		delete(gone, lease)
	}
	if changes := s.cloud.changes(); len(gone) != n {
		s.t.Fatalf("%s; want that %d of the earlier machines go", changes, n)
	}
	s.expectImages(images)
}
