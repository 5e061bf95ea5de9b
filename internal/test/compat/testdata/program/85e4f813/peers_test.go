// This file plays the machines of package members in virtual time. They speak the protocol of the release's script.

package compat

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

// peer is a machine with the script of package members.
type peer struct {
	Key p.ExternalKey

	Running, Served bool
	Starts, Exits   int
	Founding, Round string // as they were at the last start
	Have            string // the version of its list
	Drained         bool   // the backend has ended its script

	Sick  bool // its health command fails
	Stuck bool // its change command fails

	Extra url.Values        // overrides fields of its reports until the next start
	Heard map[string]string // the variables of the last answer
}

func (m *peer) isHealthy() bool { return m.Running && !m.Sick }

// report returns the form that the script posts.
func (m *peer) report() url.Values {
	flag := map[bool]string{true: "1"}
	form := url.Values{"started": {flag[m.Starts > 0]}, "served": {flag[m.Served]}, "running": {flag[m.Running]}, "health": {""},
		"exits": {strconv.Itoa(m.Exits)}, "status": {"0"}, "round": {m.Round}, "have": {m.Have}, "applied": {m.Have}}
	if m.isHealthy() {
		form.Set("health", "passed")
	} else if m.Running {
		form.Set("health", "failed")
	}
	if m.Stuck {
		form.Set("applied", "")
	}
	maps.Copy(form, m.Extra)
	return form
}

// obey follows an answer. Like the script, it ignores variables that it does not know.
func (m *peer) obey(answer string) {
	variables := map[string]string{}
	for line := range strings.Lines(answer) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		variables[name] = strings.Trim(value, "'")
	}
	m.Have, m.Heard = variables["version"], variables
	switch order := variables["order"]; {
	case order == "stop":
		m.Running = false
	case order == "run" && !m.Running:
		m.Running, m.Starts, m.Founding, m.Round = true, m.Starts+1, variables["founding"], variables["next"]
		m.Extra = nil
	}
}

// band is a service with a keeper for the group "w", and the machines of that group. It is also their backend.
type band struct {
	*cloud
	service    *service
	membership members.Membership
	handler    http.Handler

	mu         sync.Mutex
	peers      map[p.ProviderLeaseID]*peer // they pass to the next build with the cloud
	newAreSick bool
}

const bandSize = 3

// bandSuite returns a suite whose states begin before the first machine is rented.
func bandSuite(membership members.Membership, capacity p.Capacity, states ...state) suite {
	return bandSuiteOf(members.Group{ID: "w", Membership: membership}, bandSize, capacity, states...)
}

func bandSuiteOf(g members.Group, count int, capacity p.Capacity, states ...state) suite {
	configure := func(s *service) p.ControllerConfig {
		keeper, err := members.New(g)
		s.must(err)
		b := &band{cloud: s.cloud, service: s, membership: g.Membership, peers: map[p.ProviderLeaseID]*peer{}}
		if s.cloud.World != nil {
			s.must(json.Unmarshal(s.cloud.World, &b.peers))
		}
		b.handler = keeper.Handler(func(r *http.Request) (p.ExternalKey, bool) {
			return p.RunID("farm").ParseLabel(r.Header.Get("Authorization"))
		})
		s.pool = b
		group := p.NodeGroupSpec{GroupID: "w", Count: count, Shape: p.NodeShape{Image: "v1"}, Capacity: capacity,
			Boot: members.Boot(members.Commands{Command: []string{"member"}, Health: []string{"healthy"}, Change: []string{"prune"}})}
		return keeper.Configure(p.ControllerConfig{Backend: b, Shape: p.ClusterShape{RunID: "farm", Groups: []p.NodeGroupSpec{group}}})
	}
	return suite{configure: configure, begin: func(*service) {}, states: states}
}

// bandState returns a state that hands the machines over, together with the store.
func bandState(name string, before, after func(*service, *band)) state {
	return state{name,
		func(s *service) {
			b := s.pool.(*band)
			before(s, b)
			defer b.lock()()
			text, err := json.Marshal(b.peers)
			s.must(err)
			s.cloud.World = text
		},
		func(s *service) {
			b := s.pool.(*band)
			b.each(func(lease p.ProviderLeaseID, m *peer) { go b.run(lease, m) })
			after(s, b)
		}}
}

func (b *band) lock() func() { b.mu.Lock(); return b.mu.Unlock }

func (b *band) each(f func(p.ProviderLeaseID, *peer)) {
	defer b.lock()()
	for lease, m := range b.peers {
		f(lease, m)
	}
}

// change calls f for the machine of a slot.
func (b *band) change(slot p.LogicalNodeID, f func(*peer)) {
	b.service.t.Helper()
	found := 0
	b.each(func(_ p.ProviderLeaseID, m *peer) {
		if m.Key.Node == slot {
			found++
			f(m)
		}
	})
	b.service.assert(found == 1, "the slot has one machine")
}

// expectAll expects that the group is complete, and that something holds for each of its machines.
func (b *band) expectAll(what string, holds func(*peer) bool) {
	b.service.t.Helper()
	count := 0
	b.each(func(_ p.ProviderLeaseID, m *peer) {
		if count++; !holds(m) {
			b.service.t.Errorf("it is not true that %s: %+v", what, *m)
		}
	})
	b.service.assert(count == bandSize, "the group is complete")
}

// run reports every five seconds, until the machine is drained.
func (b *band) run(lease p.ProviderLeaseID, m *peer) {
	for {
		select {
		case <-time.After(5 * time.Second):
		case <-b.service.ctx.Done():
			return
		}
		b.mu.Lock()
		m.Served = m.Served || m.isHealthy()
		now := *m
		b.mu.Unlock()
		if now.Drained {
			return
		}
		if node, _ := b.service.Driver().Node(now.Key.Node); now.Served && !node.Record.Ready {
			sink := p.BootstrapSink{Node: now.Key.Node, Attempt: now.Key.Attempt, Deliver: b.service.Deliver}
			sink.Joined(p.BootstrapSessionID(lease), p.SwactorID("agent-"+lease))
		}
		request := httptest.NewRequestWithContext(b.service.ctx, "POST", "/home/members", strings.NewReader(now.report().Encode()))
		request.Header.Set("Authorization", now.Key.Label())
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		answer := httptest.NewRecorder()
		if b.handler.ServeHTTP(answer, request); answer.Code == http.StatusOK {
			b.mu.Lock()
			if !m.Drained {
				m.obey(answer.Body.String())
			}
			b.mu.Unlock()
		}
	}
}

func (b *band) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	result, err := b.cloud.CreateLease(ctx, req)
	defer b.lock()()
	if err == nil && b.peers[result.Lease] == nil {
		b.peers[result.Lease] = &peer{Key: req.Key, Sick: b.newAreSick}
		go b.run(result.Lease, b.peers[result.Lease])
	}
	return result, err
}

// StartBootstrap leaves the join to the machine, which is ready once it has passed a check.
func (*band) StartBootstrap(_ context.Context, req p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	return p.StartBootstrapResult{Session: p.BootstrapSessionID(req.Lease)}, nil
}

func (b *band) DrainNode(ctx context.Context, req p.DrainNodeRequest) error {
	defer b.lock()()
	b.end(req.Lease)
	return b.cloud.DrainNode(ctx, req)
}

func (b *band) DestroyLease(ctx context.Context, req p.DestroyLeaseRequest) error {
	defer b.lock()()
	b.end(req.Lease)
	delete(b.peers, req.Lease)
	return b.cloud.DestroyLease(ctx, req)
}

// end ends the command of a machine, which must leave a quorum its majority. The caller holds mu.
func (b *band) end(lease p.ProviderLeaseID) {
	leaver := b.peers[lease]
	if leaver == nil || leaver.Drained {
		return
	}
	leaver.Drained, leaver.Running = true, false
	healthy := 0
	for _, m := range b.peers {
		if m.isHealthy() {
			healthy++
		}
	}
	if b.membership == members.Quorum && healthy <= bandSize/2 {
		b.service.t.Errorf("%s has to leave, although only %d other members are healthy", leaver.Key.Node, healthy)
	}
}
