// This file runs 20 customers through the trouble that they share, in a random order and overlapping. The service is set up
// as the manual recommends, and the verdict rests on what the provider and the disks have seen.

package fleet

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/memberstest"
)

var logsTrouble = flag.Bool("log", false, "print the log of the service in TestProp_SharedTrouble")

func TestProp_SharedTrouble(t *testing.T) {
	verify.Slow(t)
	stories, atQuota := verify.Target(200, 1), 0
	for i := range uint64(stories) {
		number := verify.Seed()*1000 + i
		t.Run(fmt.Sprint(number), func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, number)
			synctest.Test(t, func(t *testing.T) {
				s := newTroubledService(t, rand.New(rand.NewPCG(number, 0)))
				s.suffer()
				if s.judge(); s.account.overQuota.Load() {
					atQuota++
				}
			})
		})
	}
	verify.AtLeast(t, "stories in which the provider's quota was reached", atQuota, stories/2)
}

const (
	greedyCustomer = "greedy"
	accountQuota   = 40
	planLimit      = 6 // machines of one customer
)

// troubledAccount has a quota, and can lose the credentials of one customer.
type troubledAccount struct {
	*memberstest.Provider
	cloud   *fakebackend.Backend
	quota   atomic.Int64
	revoked atomic.Value // the name of the customer

	overQuota, unauthorized atomic.Bool // a call was refused for that
}

func (a *troubledAccount) authorize(ctx context.Context) error {
	if clusters.NameFromContext(ctx) != a.revoked.Load() {
		return nil
	}
	a.unauthorized.Store(true)
	return provisioning.NotStarted(errors.New("401 unauthorized"))
}

func (a *troubledAccount) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if err := a.authorize(ctx); err != nil {
		return provisioning.CreateLeaseResult{}, err
	}
	if int64(a.cloud.LiveTotal()) >= a.quota.Load() && a.cloud.LiveKey(req.Key) == 0 && !req.AdoptOnly {
		a.overQuota.Store(true)
		return provisioning.CreateLeaseResult{}, provisioning.Rejected(provisioning.ErrQuota)
	}
	return a.Provider.CreateLease(ctx, req)
}

func (a *troubledAccount) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if err := a.authorize(ctx); err != nil {
		return provisioning.LookupEndpointResult{}, err
	}
	return a.Provider.LookupEndpoint(ctx, req)
}

func (a *troubledAccount) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	if err := a.authorize(ctx); err != nil {
		return err
	}
	return a.Provider.DestroyLease(ctx, req)
}

func (a *troubledAccount) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	if err := a.authorize(ctx); err != nil {
		return func(yield func(provisioning.Machine, error) bool) { yield(provisioning.Machine{}, err) }
	}
	return a.Provider.ListMachines(ctx, run)
}

// troubledService has its own record of its customers, which a restore of the store leaves alone.
type troubledService struct {
	world
	t       *testing.T
	random  *rand.Rand
	account *troubledAccount
	specs   map[string]clusters.Groups
	runs    map[string]provisioning.RunID
	backup  []provisioning.Record
	disks   keys // that have to survive
	calmAt  time.Time

	isGreedy atomic.Bool
	refusals atomic.Int32
}

func machinesIn(groups clusters.Groups) (n int) {
	for _, g := range groups {
		n += g.Machines.Count
	}
	return n
}

func newTroubledService(t *testing.T, random *rand.Rand) *troubledService {
	s := &troubledService{world: world{clusterworld.New(t, nil)}, t: t, random: random, disks: make(keys),
		specs: map[string]clusters.Groups{greedyCustomer: web(1)}, runs: make(map[string]provisioning.RunID)}
	s.account = &troubledAccount{Provider: s.Machines, cloud: s.Cloud}
	s.account.quota.Store(accountQuota)
	s.Provider, s.Config.OutageGrace = s.account, time.Hour
	s.Config.Admit = func(_ context.Context, _ string, spec clusters.Spec, _ map[string]clusters.Spec) error {
		if machinesIn(spec.Groups) > planLimit {
			return errors.New("beyond the customer's plan")
		}
		return nil
	}
	if *logsTrouble {
		s.Config.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	s.Limit(s.between(250*time.Millisecond, 2*time.Second))
	s.Start()
	for _, name := range numbered(19) {
		s.specs[name] = web(1)
	}
	s.specs["c0"], s.specs["c1"], s.specs["c2"] = database(3), database(1), database(1)

	names, backedUp := slices.Sorted(maps.Keys(s.specs)), 10+random.IntN(10)
	for i, n := range random.Perm(len(names)) {
		if i == backedUp { // some machines are still booting
			time.Sleep(s.between(0, 2*time.Minute))
			s.backup = s.Backup()
		}
		require.NoError(t, s.Put(names[n], s.specs[names[n]]))
		s.runs[names[n]] = s.get(names[n]).RunID
	}
	for _, name := range names {
		_, err := s.Await(name)
		require.NoError(t, err)
	}
	for _, p := range s.Started("db") {
		s.disks[p.Key] = true
	}
	require.Len(t, s.disks, 5)
	return s
}

func (s *troubledService) between(least, most time.Duration) time.Duration {
	return least + time.Duration(s.random.Int64N(int64(most-least)))
}

// lasts ends a trouble after a random time.
func (s *troubledService) lasts(most time.Duration, end func()) {
	d := s.between(time.Minute, most)
	s.t.Log("  for", d.Round(time.Second))
	time.AfterFunc(d, end)
	if endsAt := time.Now().Add(d); endsAt.After(s.calmAt) {
		s.calmAt = endsAt
	}
}

func (s *troubledService) suffer() {
	troubles := map[string]func(){
		"cut": func() {
			s.Cut(func(provisioning.ExternalKey) bool { return true })
			s.lasts(20*time.Minute, func() { s.Cut(nil) })
		},
		"lower quota": func() {
			s.account.quota.Store(20)
			s.lasts(10*time.Minute, func() { s.account.quota.Store(accountQuota) })
		},
		"revoked account": func() { s.account.revoked.Store(fmt.Sprint("c", s.random.IntN(6))) },
		"restart":         func() { s.Start(); s.serve() },
		"another restart": func() { s.Start(); s.serve() },
		"restore":         func() { s.Restore(s.backup); s.serve() },
		"lost member":     func() { s.lose("c0") },
		"lost server":     func() { s.lose(fmt.Sprint("c", 3+s.random.IntN(16))) },
	}
	s.isGreedy.Store(true)
	s.serve()
	names := slices.Sorted(maps.Keys(troubles))
	for _, i := range s.random.Perm(len(names)) {
		time.Sleep(s.between(0, 4*time.Minute))
		s.t.Log(time.Now().Format(time.TimeOnly), names[i])
		troubles[names[i]]()
	}
	time.Sleep(time.Until(s.calmAt))
}

// machinesOf asks the provider.
func (s *troubledService) machinesOf(name string) (live []provisioning.ExternalKey) {
	for _, m := range s.Cloud.Machines() {
		if m.Key.Run == s.runs[name] && s.Cloud.LiveKey(m.Key) > 0 {
			live = append(live, m.Key)
		}
	}
	return live
}

func (s *troubledService) lose(name string) {
	live := s.machinesOf(name)
	key := live[s.random.IntN(len(live))]
	s.t.Log("  ", name, key.Node)
	s.Cloud.Remove(fakebackend.InRun(key.Run, key.Node))
	require.Zero(s.t, s.Cloud.LiveKey(key))
	delete(s.disks, key)
}

// serve does what each process does beside its manager.
func (s *troubledService) serve() {
	ctx, m := s.Process, s.Manager
	every := func(d time.Duration, do func(round int)) {
		for round := 0; ctx.Err() == nil; round++ {
			do(round)
			select {
			case <-time.After(d):
			case <-ctx.Done():
			}
		}
	}
	for name := range s.specs {
		go every(time.Minute, func(int) { s.bringBack(ctx, m, name) })
	}
	go every(20*time.Second, func(round int) {
		if !s.isGreedy.Load() {
			return
		}
		err := m.Update(ctx, greedyCustomer, func(spec *clusters.Spec) error {
			spec.Groups = web([]int{planLimit, 1000, 1}[round%3])
			return nil
		})
		if errors.Is(err, provisioning.ErrGuard) { // any other error comes from a restart or the restore
			s.refusals.Add(1)
		}
	})
}

// bringBack follows the manual's steps after a restore. A step that fails, as during a cut, is repeated a minute later.
func (s *troubledService) bringBack(ctx context.Context, m *clusters.Manager, name string) {
	spec := clusters.Spec{Groups: s.specs[name]}
	c, err := m.Get(name)
	switch {
	case errors.Is(err, clusters.ErrNotFound):
		if err = m.Adopt(ctx, name, s.runs[name], spec); errors.Is(err, clusters.ErrNotFound) { // its only machine is lost
			err = m.Apply(ctx, name, spec)
		}
	case err == nil && c.Controller.Status().Paused:
		err = c.Controller.Resume(ctx)
	}
	if err != nil && ctx.Err() == nil && *logsTrouble {
		s.t.Log(name, err)
	}
}

// unserved returns the customers who lack a machine that exists and is up.
func (s *troubledService) unserved() (names []string) {
	for name, groups := range s.specs {
		if name == greedyCustomer || name == s.account.revoked.Load() {
			continue
		}
		if _, err := s.Get(name); err != nil || min(s.countUp(nil, name), s.survivors(s.billed(name))) < machinesIn(groups) {
			names = append(names, name)
		}
	}
	return names
}

func (s *troubledService) await(limit time.Duration, what string, lagging func() []string) {
	for began := time.Now(); ; time.Sleep(time.Minute) {
		names := lagging()
		if len(names) == 0 {
			return
		}
		if time.Since(began) > limit {
			require.FailNow(s.t, what, "%v: %v", names, s.get(names[0]).Controller.Slots())
		}
	}
}

func (s *troubledService) judge() {
	t := s.t
	s.await(45*time.Minute, "the greedy customer and the revoked account hold up no other", s.unserved)
	within(t, 10*time.Minute, "the revoked account is called", s.account.unauthorized.Load)
	within(t, 10*time.Minute, "the greedy customer is refused", func() bool { return s.refusals.Load() > 0 })

	s.account.revoked.Store("nobody")
	s.isGreedy.Store(false)
	s.await(45*time.Minute, "an account that works again is served", s.unserved)
	require.NoError(t, s.Put(greedyCustomer, s.specs[greedyCustomer]))
	s.await(45*time.Minute, "no machine leaks", func() []string {
		return slices.DeleteFunc(s.Names(), func(name string) bool { return len(s.machinesOf(name)) <= machinesIn(s.specs[name]) })
	})
	assert.Equal(t, len(s.disks), s.survivors(s.disks), "no disk is lost")
	assert.Subset(t, s.billed("c0", "c1", "c2"), s.disks, "each disk is in its customer's cluster")
	s.Start() // without the goroutines of serve
	for _, name := range s.Names() {
		require.NoError(t, s.Delete(s.Process, name))
	}
	time.Sleep(2 * time.Minute) // a new process takes longer to drop the record of an outage than DeleteAll waits
	s.DeleteAll()
}
