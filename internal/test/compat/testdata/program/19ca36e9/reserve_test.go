// This file lists the states of a pool with a reserve, and of a group that has lost its pool.

package compat

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

func init() { slog.SetDefault(slog.New(slog.DiscardHandler)) } // a reserve logs each stop, which would bury a failure

// switchable is a cloud that can stop machines. Its World has those that it has stopped at some time, and says whether
// they are off now. After a start, a machine has another address.
type switchable struct {
	*cloud
	t *testing.T
}

func (c switchable) off() map[p.ProviderLeaseID]bool {
	defer c.lock()()
	return c.offLocked()
}

func (c switchable) offLocked() map[p.ProviderLeaseID]bool {
	off := map[p.ProviderLeaseID]bool{}
	if c.World != nil {
		must(c.t, json.Unmarshal(c.World, &off))
	}
	return off
}

func (c switchable) turn(lease p.ProviderLeaseID, isOff bool) (err error) {
	defer c.lock()()
	off := c.offLocked()
	off[lease] = isOff
	c.World, err = json.Marshal(off)
	return err
}

func (switchable) ValidateStop(p.NodeGroupSpec) []p.ShapeFault         { return nil }
func (switchable) CheckNode(context.Context, p.CheckNodeRequest) error { return nil }

func (c switchable) StopMachine(_ context.Context, req p.FollowRequest) error {
	switch {
	case c.has("stops are slow"):
		return p.ErrStillWorking
	case c.has("stops fail"):
		return errors.New("status 500")
	}
	return c.turn(req.Lease, true)
}

func (c switchable) StartMachine(_ context.Context, req p.FollowRequest) error {
	if c.has("starts are slow") {
		return p.ErrStillWorking
	}
	return c.turn(req.Lease, false)
}

func (c switchable) LookupEndpoint(ctx context.Context, req p.LookupEndpointRequest) (p.LookupEndpointResult, error) {
	found, err := c.cloud.LookupEndpoint(ctx, req)
	if _, wasStopped := c.off()[req.Lease]; wasStopped && err == nil {
		found.Endpoint.Host = "started.invalid"
	}
	return found, err
}

func (c switchable) ListMachines(ctx context.Context, run p.RunID) iter.Seq2[p.Machine, error] {
	off, all := c.off(), c.cloud.ListMachines(ctx, run)
	return func(yield func(p.Machine, error) bool) {
		for m, err := range all {
			if m.Dead = off[m.Lease]; !yield(m, err) {
				return
			}
		}
	}
}

func (s *service) isOff(lease p.ProviderLeaseID) bool { return switchable{s.cloud, s.t}.off()[lease] }

func (s *service) onlyLease() p.ProviderLeaseID {
	s.t.Helper()
	leases := slices.Collect(maps.Keys(s.machines()))
	s.assert(len(leases) == 1, "there is one machine")
	return leases[0]
}

// The pool has room for one machine, so a job has to get that of the reserve.
var reserves = suite{
	configure: func(s *service) p.ControllerConfig {
		jobs, err := pool.New(pool.Config{Group: "w", Max: 1, Reserve: 1, MaxJobTime: 6 * time.Hour})
		s.must(err)
		s.pool = jobs
		return jobs.Configure(p.ControllerConfig{Shape: p.ClusterShape{RunID: "farm"}, Backend: switchable{s.cloud, s.t}})
	},
	begin:  func(s *service) { s.wait(0) },
	states: reserveStates,
}

// fillReserve rents the machine while the cloud has a fault, or none.
func (s *service) fillReserve(fault string) {
	s.cloud.set(fault)
	s.must(s.jobs().SetGroup(s.ctx, s.Update, p.NodeGroupSpec{GroupID: "w", Shape: p.NodeShape{Image: "v1"}}))
	s.wait(2 * time.Minute)
}

func (s *service) beginSlowStart() {
	s.fillReserve("")
	s.cloud.set("starts are slow")
	go s.jobs().Acquire(s.ctx, "waits")
	s.wait(10 * time.Second)
}

// expectJobOnSameMachine expects that the machine runs when a job gets it, and that the job gets its new address.
func (s *service) expectJobOnSameMachine() {
	s.t.Helper()
	s.wait(time.Minute)
	lease, claim := s.onlyLease(), s.acquire("next")[0]
	s.assert(claim.Lease == lease && !s.isOff(lease) && claim.Endpoint.Host == "started.invalid", "the job gets the machine of the reserve after its start")
	s.finish(claim)
}

// expectGivenUp expects that a machine is replaced. It may be running or not, so no job may get it.
func (s *service) expectGivenUp() {
	s.t.Helper()
	s.expect(time.Hour, "rented [w-0:v1], destroyed [w-0:v1]") // after a Resume, that may have begun already
	s.assert(s.isOff(s.onlyLease()), "the reserve has a new machine")
}

var reserveStates = []state{
	{"reserve-stopping", func(s *service) { s.fillReserve("stops are slow") }, (*service).expectGivenUp},
	{"reserve-broken",
		func(s *service) { // the pause keeps the machine
			s.fillReserve("stops are slow")
			s.must(s.PauseAll(s.ctx))
			s.cloud.set("stops fail")
			s.wait(time.Minute)
		},
		func(s *service) { s.expect(0, nothing); s.must(s.Resume(s.ctx)); s.expectGivenUp() }},
	{"reserve-stopped",
		func(s *service) { s.fillReserve("") },
		func(s *service) { s.expect(time.Hour, nothing); s.expectJobOnSameMachine() }},
	{"reserve-starting", (*service).beginSlowStart, (*service).expectJobOnSameMachine},
	{"reserve-started",
		func(s *service) { s.fillReserve(""); s.acquire("a") },
		func(s *service) { s.finish(s.resumed("a")...) }}, // with the address that the writer gave it
}

func TestWriteReserve(t *testing.T) {
	reserves.write(t)
	const memo = `memo/reserve/w/\w+ .*`
	expectStored(t, []suite{reserves}, memo+`"state":"stopping"`, memo+`"state":"stopped"`, memo+`"state":"starting"`, memo+`"state":"broken"`,
		memo+`"since":"`, memo+`"endpoint":`)
}

func TestReadReserve(t *testing.T) { reserves.read(t) }

// The pool is full with its one job. The service without it stands for a deploy that has renamed the pool.
var (
	fullPool = suite{
		configure: func(s *service) p.ControllerConfig {
			jobs, err := pool.New(pool.Config{Group: "w", Max: 1, MaxJobTime: 6 * time.Hour})
			s.must(err)
			s.pool = jobs
			return jobs.Configure(withoutPool.configure(s))
		},
		begin:  func(s *service) { s.wait(0); s.fillReserve(""); s.acquire("a") },
		states: []state{{name: "pool-lost-in-the-upgrade", before: func(*service) {}}},
	}
	withoutPool = suite{configure: func(s *service) p.ControllerConfig {
		return p.ControllerConfig{Shape: p.ClusterShape{RunID: "farm"}, Backend: s.cloud}
	}}
)

const lostEarlier = "pool-lost-before-the-upgrade"

func TestWriteSized(t *testing.T) {
	fullPool.write(t)
	must(t, os.CopyFS(lostEarlier, os.DirFS(fullPool.states[0].name)))
	virtual(t, lostEarlier, func(t *testing.T) { openWithoutPool(t, lostEarlier).expect(time.Minute, nothing) })
	const sized = `shape .*"sized":\[\{[^}]*`
	expectStored(t, []suite{{states: []state{{name: lostEarlier}}}}, sized+`"group":"w"`, sized+`"drainTimeout":`, sized+`"abandoned":true`, sized+`"full":1`)
}

func openWithoutPool(t *testing.T, dir string) *service {
	var n notes
	load(t, dir+"/notes.json", &n)
	time.Sleep(time.Until(n.At) + time.Minute)
	c := newCloud()
	load(t, dir+"/cloud.json", c)
	return withoutPool.open(t, dir, c)
}

func TestReadSized(t *testing.T) {
	for _, name := range []string{fullPool.states[0].name, lostEarlier} {
		virtual(t, name, func(t *testing.T) {
			s := openWithoutPool(t, copyOf(t, name))
			s.expect(10*time.Minute, nothing)
			s.update(func(c *p.ClusterShape) { c.Groups = nil })
			s.wait(5 * time.Hour)
			s.assert(len(s.machines()) == 1, "the job keeps the time that its pool gave it")
			s.wait(2 * time.Hour)
			s.assert(strings.HasSuffix(s.cloud.changes(), "destroyed [w-0:v1]"), "the machine goes after that time")
		})
	}
}
