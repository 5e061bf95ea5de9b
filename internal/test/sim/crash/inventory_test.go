//go:build proof

package crash

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// lister is the fake with a list of its machines. Creates may land after their
// attempt is over, and machines vanish or die without a report.
type lister struct {
	*fakebackend.Backend
	l     *life
	late  map[provisioning.ProviderLeaseID]provisioning.Machine // created after their attempt was over
	sent  map[provisioning.ExternalKey]bool                     // with such a create
	count map[string]int
}

func newLister(l *life) *lister {
	return &lister{Backend: l.fake, l: l, late: make(map[provisioning.ProviderLeaseID]provisioning.Machine),
		sent: make(map[provisioning.ExternalKey]bool), count: make(map[string]int)}
}

// list lists the machines now and every few minutes, until the process ends. A
// listing takes a while and may fail. It may lack machines that are new.
func (p *lister) list(process int) {
	l := p.l
	if l.process != process {
		return
	}
	began, driver, machines := p.Now(), l.driver, slices.Collect(maps.Values(p.late))
	next := provisioning.DefaultInventoryInterval
	lag := time.Duration(l.r.IntN(90)) * time.Second
	for _, m := range p.Machines() {
		if began.Sub(m.CreatedAt) >= lag {
			machines = append(machines, provisioning.Machine{Lease: m.Lease, Key: m.Key, Dead: m.Dead || l.lost[m.Lease], CreatedAt: m.CreatedAt})
		}
	}
	if l.r.IntN(4) == 0 {
		p.count["failed listings"]++
		next = time.Minute
	} else {
		p.At(began.Add(time.Duration(l.r.IntN(240))*time.Second), func() {
			if l.process == process {
				l.note("process %d has listed %d machines", process, len(machines))
				driver.Deliver(provisioning.Observation{Kind: provisioning.MachinesListed, Listing: &provisioning.Listing{BeganAt: began, Machines: machines}})
			}
		})
	}
	p.At(began.Add(next), func() { p.list(process) })
}

func (p *lister) LookupEndpoint(ctx context.Context, r provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if p.l.lost[r.Lease] || !slices.ContainsFunc(p.Machines(), func(m fakebackend.Machine) bool { return m.Lease == r.Lease }) {
		return provisioning.LookupEndpointResult{}, provisioning.LeaseLost(errors.New("there is no such machine"))
	}
	return p.Backend.LookupEndpoint(ctx, r)
}

// DestroyLease destroys all machines of the key that exist. Another one may come
// later.
func (p *lister) DestroyLease(ctx context.Context, r provisioning.DestroyLeaseRequest) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if _, late := p.late[r.Lease]; late {
		p.count["orphans destroyed"]++
	}
	maps.DeleteFunc(p.late, func(_ provisioning.ProviderLeaseID, m provisioning.Machine) bool { return m.Key == r.Key })
	if !p.sent[r.Key] && p.l.r.IntN(3) == 0 {
		p.sent[r.Key] = true
		p.At(p.Now().Add(time.Duration(p.l.r.IntN(1200))*time.Second), func() {
			m := provisioning.Machine{Lease: provisioning.ProviderLeaseID(fmt.Sprint("late ", r.Key.Attempt)), Key: r.Key}
			if p.l.r.IntN(2) == 0 {
				m.CreatedAt = p.Now()
			}
			p.late[m.Lease] = m
			p.count["late creates"]++
			p.l.note("a late create of %s#%d lands", r.Key.Node, r.Key.Attempt)
		})
	}
	return p.Backend.DestroyLease(ctx, r)
}

// lose has machines of ready nodes vanish or die.
func (p *lister) lose() {
	for _, slot := range slices.Sorted(maps.Keys(p.l.ready)) {
		if p.l.r.IntN(3) > 0 {
			continue
		}
		p.l.lost[p.l.ready[slot].Record.Lease] = true
		if p.l.r.IntN(3) == 0 {
			p.count["machines that died"]++
		} else {
			p.Remove(slot)
			p.count["machines that vanished"]++
		}
		p.l.note("the machine of %s is lost", slot)
		delete(p.l.ready, slot)
	}
}

// Machines vanish and die without a report, also while no process runs, and late
// creates leave machines of attempts that are over. Lists of the provider are
// enough to end with exactly the desired machines.
func TestCrashesWithAnInventory(t *testing.T) {
	runs := verify.Target(5000, 200)
	count := make(map[string]int)
	for seed := range runs {
		l := newLife(t, seed, fakebackend.Config{Class: fakebackend.Class(seed % 3), JoinAfter: time.Duration(seed%4) * 10 * time.Second},
			provisioning.Config{MaxInFlight: []int{0, 0, 2}[seed/3%3]})
		l.lists = newLister(l)
		l.static = shape(1, 3, 2, "v1")
		l.shape = l.static
		l.start()
		for range 14 {
			l.arm()
			l.through(time.Duration(l.r.IntN(900)) * time.Second)
			l.checkReady()
			switch l.r.IntN(8) {
			case 0, 1:
				next := shape(l.driver.Generation()+1, l.r.IntN(5), l.r.IntN(3), []string{"v1", "v2"}[l.r.IntN(2)])
				l.offer(func() error { return l.driver.UpdateDesired(t.Context(), next) })
				l.shape = next
			case 2:
				l.restart()
			case 3, 4:
				l.lists.lose()
			case 5:
				l.lists.lose() // while no process runs
				l.restart()
			}
		}
		l.store.in, l.submits = 0, 0
		l.through(6 * time.Hour)
		l.checkReady()
		l.checkEnd()
		if len(l.lists.late) > 0 || len(l.driver.Strangers()) > 0 || l.driver.Paused() {
			l.fail("left are %v, unknown are %v, paused: %v", l.lists.late, l.driver.Strangers(), l.driver.Paused())
		}
		for what, n := range l.lists.count {
			count[what] += n
		}
	}
	verify.AtLeast(t, "runs with an inventory whose process crashes", runs, verify.Target(5000, 200))
	for _, what := range []string{"failed listings", "late creates", "machines that died", "machines that vanished", "orphans destroyed"} {
		verify.AtLeast(t, "of them with "+what, count[what], runs/2)
	}
	require.Len(t, count, 5)
}
