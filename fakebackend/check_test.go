package fakebackend

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"runtime"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
)

// reference is a small backend that follows all rules. Its provider uses
// idempotency tokens: the first create of a token makes a machine after a
// while, and every other create waits for it. A flaw makes it break one rule.
type reference struct {
	flaw  string
	after func(time.Duration, func()) // the clock
	freed chan struct{}               // closed at the end of the test to release hanging calls

	mu       sync.Mutex
	machines map[string]*refMachine // by token
	made     int
	page     int // machines on a page of a list
	latest   provisioning.ProviderLeaseID

	newestFirst bool            // order of the lists
	hosts       int             // maximum number of machines; 0: no limit. A low one keeps tests fast
	lose        map[string]bool // answers to lose, by token and operation
}

type refMachine struct {
	key       provisioning.ExternalKey
	lease     provisioning.ProviderLeaseID
	landed    chan struct{} // closed when the machine exists
	lives     bool
	booted    bool
	going     bool
	spent     bool
	session   provisioning.BootstrapSessionID
	sink      provisioning.BootstrapSink // of the newest start
	joined    bool
	closed    bool // it ended well
	ended     bool // it was cancelled, or its machine is gone
	cancelled bool
	started   int
	told      bool // the backend has answered that it is gone
	also      int  // extra machines made by a flaw
	listed    bool // it is old enough to be in a lagging list
	cut       bool // its create was cancelled
	lost      bool // the answer to its create was lost
	past      bool // the provider has forgotten it
	dead      bool // it has ended by itself and is billed
	number    int  // its place in a list, oldest first
	work      int
	draining  bool
	agents    int // on the machine
}

const (
	refLanding = 2 * time.Second
	refBoot    = 3 * time.Second
	refJoin    = 5 * time.Second
	refGoing   = 2 * time.Second
	refLag     = time.Minute
	refForget  = 30 * time.Minute
)

func (r *reference) token(key provisioning.ExternalKey) string {
	switch r.flaw {
	case "a key without its attempt":
		key.Attempt = 1
	case "a key without its run":
		key.Run = ""
	case "a key that runs together":
		return fmt.Sprint(key.Run, "-", key.Node, "-", key.Attempt)
	case "a key that takes w-10 for w-1":
		key.Node = provisioning.LogicalNodeID(strings.TrimSuffix(string(key.Node), "0"))
	case "a name that is cut":
		key.Node = key.Node[:min(len(key.Node), 63)]
	case "a name in lower case":
		key.Node = provisioning.LogicalNodeID(strings.ToLower(string(key.Node)))
	case "a name without what cannot be in it":
		key.Node = provisioning.LogicalNodeID(strings.Map(func(c rune) rune {
			if c == '_' || c == '.' || c > unicode.MaxASCII {
				return 'x'
			}
			return c
		}, string(key.Node)))
	}
	return key.Token()
}

// landing returns the request with the token of the key, and makes it if there
// is none. The caller holds mu.
func (r *reference) landing(key provisioning.ExternalKey) *refMachine {
	m := &refMachine{key: key, landed: make(chan struct{})}
	r.made++
	m.number = r.made
	m.lease = provisioning.ProviderLeaseID(fmt.Sprintf("lease-%d", r.made))
	r.machines[r.token(key)] = m
	r.after(refLanding, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		m.lives = true
		close(m.landed)
		r.after(refBoot, func() { r.mu.Lock(); m.booted = true; r.mu.Unlock() })
		r.after(refLag, func() { r.mu.Lock(); m.listed = true; r.mu.Unlock() })
	})
	return m
}

func (r *reference) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if r.flaw == "no capacity" && !req.AdoptOnly {
		return provisioning.CreateLeaseResult{}, provisioning.RetryAfter(provisioning.Rejected(errors.New("no capacity")), time.Minute)
	}
	if r.flaw == "a ctx that is done is a rejection" && ctx.Err() != nil {
		return provisioning.CreateLeaseResult{}, provisioning.Rejected(ctx.Err())
	}
	r.mu.Lock()
	m := r.machines[r.token(req.Key)]
	if m != nil && !r.onFirstPage(m) && (r.flaw == "a create reads one page of the list" ||
		r.flaw == "a create reads one page of its run" || r.flaw == "a create reads one page of its group") {
		m = nil
	}
	if m != nil && m.dead && r.flaw == "a create looks for machines that run" {
		m = nil
	}
	if r.flaw == "a longer name is taken for its beginning" && m == nil {
		for _, other := range r.machines {
			if other.key.Run == req.Key.Run && other.key.Attempt == req.Key.Attempt &&
				strings.HasPrefix(string(other.key.Node), string(req.Key.Node)) {
				m = other
			}
		}
	}
	switch {
	case m == nil && req.AdoptOnly && r.flaw == "adopt buys":
	case m == nil && req.AdoptOnly && r.flaw == "adopt buys and keeps it to itself":
		r.landing(req.Key).lives = true
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.ErrNothingToAdopt
	case m == nil && req.AdoptOnly && r.flaw == "adopt answers a plain Rejected":
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.Rejected(errors.New("no machine"))
	case m == nil && req.AdoptOnly && r.flaw == "adopt takes a neighbour":
		for _, other := range r.machines {
			if other.key.Node == req.Key.Node && other.lives {
				r.mu.Unlock()
				return provisioning.CreateLeaseResult{Lease: other.lease}, nil
			}
		}
		fallthrough
	case m == nil && req.AdoptOnly:
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.ErrNothingToAdopt
	case m != nil && req.AdoptOnly && r.flaw == "adopt looks at the list only" && !m.lives,
		m != nil && req.AdoptOnly && r.flaw == "adopt finds nothing" && m.lives:
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.ErrNothingToAdopt
	case m != nil && m.spent && r.flaw == "a spent key buys again" && !req.AdoptOnly:
		m.also++
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.LeaseLost(errors.New("token spent"))
	case m != nil && m.spent && r.flaw == "a spent key is adopted anew" && req.AdoptOnly:
		m = r.landing(req.Key)
		m.lives = true
	case m != nil && m.spent && r.flaw == "a spent token gives its dead lease" && !req.AdoptOnly:
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{Lease: m.lease}, nil
	case m != nil && m.spent && r.flaw == "a dead machine is named":
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.LeaseLostWith(m.lease, errors.New("found dead"))
	case m != nil && m.spent:
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.LeaseLost(errors.New("token spent"))
	case m != nil && m.dead && r.flaw == "a dead machine is not named" && !req.AdoptOnly:
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.LeaseLost(errors.New("found dead"))
	case m != nil && r.flaw == "a second create buys under the same lease" && !req.AdoptOnly && m.lives:
		m.also++
	case m != nil && r.flaw == "a create that was cut off is sent anew" && !req.AdoptOnly && m.cut,
		m != nil && r.flaw == "a create that was answered with an error is sent anew" && !req.AdoptOnly && m.lost,
		m != nil && r.flaw == "a list that lags is believed" && !req.AdoptOnly && !m.listed && req.Now.Sub(req.LastCreateAt) > 20*time.Second:
		m.also, m.cut, m.lost = m.also+1, false, false
	case m != nil && r.flaw == "a list that lags is believed when adopting" && req.AdoptOnly && !m.listed && req.Now.Sub(req.LastCreateAt) > 20*time.Second:
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.ErrNothingToAdopt
	case m != nil && r.flaw == "every create buys" && !req.AdoptOnly:
		m = nil
	case m != nil && r.flaw == "the zone follows the hour" && req.Now.Sub(req.LastCreateAt) > 30*time.Minute:
		m = nil
	case m != nil && r.flaw == "the token goes with the hour" && req.Now.Sub(req.LastCreateAt) > 30*time.Minute:
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.Rejected(errors.New("token used with other parameters"))
	case m != nil && r.flaw == "a lost create is sent under another token" && !m.lives:
		also := m
		r.after(30*refLanding, func() { r.mu.Lock(); also.also++; r.mu.Unlock() })
	}
	first := m == nil
	if first && r.full() {
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.Rejected(errors.New("no host is free"))
	}
	if first {
		m = r.landing(req.Key)
	}
	r.latest = m.lease
	if r.flaw == "a ctx that is done buys and is NotStarted" && ctx.Err() != nil ||
		r.flaw == "the first create buys and is NotStarted" && first {
		m.lives = true
		r.mu.Unlock()
		return provisioning.CreateLeaseResult{}, provisioning.NotStarted(errors.New("given up"))
	}
	r.mu.Unlock()

	switch r.flaw {
	case "create hangs":
		if ctx.Err() != nil {
			<-r.freed
		}
	case "create panics":
		panic("nil map")
	case "create leaves its goroutine":
		runtime.Goexit()
	}
	if !m.awaited(ctx) {
		r.mu.Lock()
		m.cut = true
		r.mu.Unlock()
		if r.flaw == "a cut create is NotStarted" {
			return provisioning.CreateLeaseResult{}, provisioning.NotStarted(ctx.Err())
		}
		if r.flaw == "a cut create is Rejected" {
			return provisioning.CreateLeaseResult{}, provisioning.Rejected(ctx.Err())
		}
		if r.flaw == "a cut create is Rejected and there" {
			r.mu.Lock()
			m.lives = true
			r.mu.Unlock()
			return provisioning.CreateLeaseResult{}, provisioning.Rejected(ctx.Err())
		}
		return provisioning.CreateLeaseResult{}, ctx.Err()
	}
	if r.loses(req.Key, provisioning.CreateLease) {
		r.mu.Lock()
		m.lost = true
		r.mu.Unlock()
		if r.flaw == "a lost answer is NotStarted" {
			return provisioning.CreateLeaseResult{}, provisioning.NotStarted(errReset)
		}
		if r.flaw == "a lost answer is a rejection" {
			return provisioning.CreateLeaseResult{}, provisioning.Rejected(errReset)
		}
		return provisioning.CreateLeaseResult{}, errReset
	}
	switch r.flaw {
	case "calls share a variable":
		r.mu.Lock()
		defer r.mu.Unlock()
		return provisioning.CreateLeaseResult{Lease: r.latest}, nil
	case "no lease":
		return provisioning.CreateLeaseResult{}, nil
	case "a create answers half an endpoint":
		r.mu.Lock()
		defer r.mu.Unlock()
		if m.booted {
			return provisioning.CreateLeaseResult{Lease: m.lease, Endpoint: &provisioning.SSHEndpoint{Host: "localhost"}}, nil
		}
	case "the lease holds a secret":
		return provisioning.CreateLeaseResult{Lease: m.lease + provisioning.ProviderLeaseID(req.Spec.Boot.Env["PROVISIONING_CHECK_SECRET"])}, nil
	}
	return provisioning.CreateLeaseResult{Lease: m.lease}, nil
}

// awaited waits until the machine exists. If it exists already, awaited returns
// true even if ctx has ended.
func (m *refMachine) awaited(ctx context.Context) bool {
	select {
	case <-m.landed:
		return true
	default:
	}
	select {
	case <-m.landed:
		return true
	case <-ctx.Done():
		return false
	}
}

var errReset = errors.New("connection reset by peer")

func (r *reference) loseAnswer(key provisioning.ExternalKey, kind provisioning.OperationKind) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lose[fmt.Sprint(r.token(key), kind)] = true
}

func (r *reference) loses(key provisioning.ExternalKey, kind provisioning.OperationKind) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	answer := fmt.Sprint(r.token(key), kind)
	defer delete(r.lose, answer)
	return r.lose[answer]
}

// full reports whether every host has a machine. The caller holds mu.
func (r *reference) full() bool {
	taken := 0
	for _, m := range r.machines {
		if !m.spent {
			taken++
		}
	}
	return r.hosts > 0 && taken >= r.hosts
}

// onFirstPage reports whether a machine is on the first page of a list. A flaw
// may filter the list by run or by group. The caller holds mu.
func (r *reference) onFirstPage(m *refMachine) bool {
	group := func(key provisioning.ExternalKey) string {
		node := string(key.Node)
		return node[:strings.LastIndexByte(node, '-')]
	}
	ofRun, ofGroup := strings.HasSuffix(r.flaw, "one page of its run"), strings.HasSuffix(r.flaw, "one page of its group")
	if ofRun || ofGroup {
		before := 0
		for _, other := range r.machines {
			if !other.spent && other.key.Run == m.key.Run && (ofRun || group(other.key) == group(m.key)) &&
				other != m && (other.number > m.number) == r.newestFirst {
				before++
			}
		}
		return before < r.page
	}
	if r.newestFirst {
		return r.made-m.number < r.page
	}
	return m.number <= r.page
}

func (r *reference) find(key provisioning.ExternalKey) *refMachine {
	if m := r.machines[r.token(key)]; m != nil && m.lives {
		return m
	}
	return nil
}

func (r *reference) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if r.flaw == "a look-up that is cut off loses the machine" && ctx.Err() != nil {
		return provisioning.LookupEndpointResult{}, provisioning.LeaseLost(ctx.Err())
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch m := r.find(req.Key); {
	case m != nil && m.dead && r.flaw != "a look-up finds the dead":
		return provisioning.LookupEndpointResult{}, provisioning.LeaseLost(errors.New("found dead"))
	case m != nil && r.flaw == "a look-up reads one page of the list" && !r.onFirstPage(m):
		return provisioning.LookupEndpointResult{}, provisioning.LeaseLost(errors.New("no such machine"))
	case m == nil && r.flaw == "an address is remembered" && r.machines[r.token(req.Key)] != nil:
	case m == nil && r.flaw == "gone is not yet":
		return provisioning.LookupEndpointResult{}, nil
	case m == nil:
		return provisioning.LookupEndpointResult{}, errors.New("no such machine")
	case !m.booted || r.flaw == "never answers":
		return provisioning.LookupEndpointResult{}, nil
	}
	endpoint := &provisioning.SSHEndpoint{Host: "localhost", Port: 22}
	switch r.flaw {
	case "an endpoint without a host":
		endpoint.Host = ""
	case "an endpoint without a port":
		endpoint.Port = 0
	}
	return provisioning.LookupEndpointResult{Endpoint: endpoint}, nil
}

func (r *reference) StartBootstrap(ctx context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	if r.flaw == "start hangs" && ctx.Err() != nil {
		<-r.freed
	}
	if r.flaw == "a start that was cut off is begun anew" {
		answered := make(chan struct{})
		r.after(time.Millisecond, func() { close(answered) })
		select {
		case <-answered:
		case <-ctx.Done():
			r.after(refJoin, func() { req.Sink.Joined("of the start that was cut off", "another agent") })
			return provisioning.StartBootstrapResult{}, ctx.Err()
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.find(req.Key)
	if m == nil && r.flaw == "a start just connects to the address" && r.machines[r.token(req.Key)] != nil {
		return provisioning.StartBootstrapResult{Session: "another one's"}, nil
	}
	if m == nil || !m.booted {
		return provisioning.StartBootstrapResult{}, errors.New("no such machine")
	}
	if m.session != "" && !m.ended && r.flaw != "every start begins anew" && r.flaw != "a second start is an error" &&
		(!m.closed || r.flaw != "a session that ended well is begun anew") {
		r.adopt(m, req.Sink)
		if r.flaw == "a second start begins an agent and hides it" {
			m.agents++
		}
		return provisioning.StartBootstrapResult{Session: m.session}, nil
	}
	if m.session != "" && r.flaw == "a second start is an error" {
		return provisioning.StartBootstrapResult{}, errors.New("it runs")
	}
	m.started++
	m.agents++
	m.session = provisioning.BootstrapSessionID(fmt.Sprintf("session-%s-%d", r.token(req.Key), m.started))
	if r.flaw == "the session holds a secret" {
		m.session += provisioning.BootstrapSessionID(req.Spec.SwarmJoin.JoinTokenRef)
	}
	session, sink := m.session, req.Sink
	m.sink, m.joined, m.closed = sink, false, false
	if r.flaw == "close before join" {
		r.after(refJoin/2, func() { sink.Closed(session) })
	}
	r.after(refJoin, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		switch {
		case r.flaw == "joins are seen elsewhere":
		case r.flaw == "a destroyed node joins" && !m.cancelled, m.lives && !m.ended && m.session == session:
			r.join(m)
		}
	})
	if r.flaw == "no session" {
		return provisioning.StartBootstrapResult{}, nil
	}
	return provisioning.StartBootstrapResult{Session: session}, nil
}

// join reports the join of the agent. The caller holds mu.
func (r *reference) join(m *refMachine) {
	session, agent := m.session, provisioning.SwactorID("agent")
	switch {
	case r.flaw == "the join names another session":
		session += "-x"
	case r.flaw == "the join names no agent":
		agent = ""
	case r.flaw == "an adopted session has another agent" && m.joined:
		agent = "another agent"
	}
	m.joined = true
	m.sink.Joined(session, agent)
}

// adopt reports to a new sink what it has missed. The caller holds mu.
func (r *reference) adopt(m *refMachine, sink provisioning.BootstrapSink) {
	m.sink = sink
	if !m.joined || r.flaw == "an adopted join is not reported again" {
		return
	}
	if !m.closed || r.flaw != "an adopted session only closes" {
		r.join(m)
	}
	if m.closed && r.flaw != "an adopted close is not reported again" {
		sink.Closed(m.session)
	}
}

func (r *reference) BootstrapConvergenceObserved(ctx context.Context, req provisioning.BootstrapConvergenceObservedRequest) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.find(req.Key)
	if m == nil {
		return errors.New("no such machine")
	}
	if m.closed && r.flaw == "convergence is news only once" ||
		m.session != req.Session && r.flaw == "convergence of an unknown session is an error" {
		return errors.New("no such session")
	}
	if m.session == req.Session && m.joined && !m.ended && !m.closed {
		m.closed = true
		m.sink.Closed(m.session)
		if r.flaw == "an agent ends with its session" {
			m.agents = 0
		}
	}
	if r.flaw == "convergence takes the machine along" {
		m.lives, m.spent = false, true
	}
	return nil
}

func (r *reference) CancelBootstrap(ctx context.Context, req provisioning.CancelBootstrapRequest) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.find(req.Key)
	if r.flaw == "cancel looks at an endpoint that it may not have" && req.Endpoint.Port == 0 {
		return errors.New("no port")
	}
	if r.flaw == "cancel ends the sessions of the slot" {
		for _, other := range r.machines {
			other.ended = other.ended || other.key.Node == req.Key.Node
		}
	}
	if m == nil || m.session != req.Session {
		if r.flaw == "an unknown session is an error" {
			return errors.New("no such session")
		}
		return nil
	}
	m.ended = r.flaw != "cancel ends nothing"
	m.cancelled = true
	if r.flaw != "cancel only hangs up" {
		m.agents = 0
	}
	if r.flaw == "cancel takes the machine along" {
		m.lives, m.spent = false, true
	}
	return nil
}

func (r *reference) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	if r.flaw == "destroy panics" {
		panic("index out of range")
	}
	lost := r.loses(req.Key, provisioning.DestroyLease)
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.machines[r.token(req.Key)]
	if r.flaw == "a destroy reads one page of the list" && m != nil && !r.onFirstPage(m) {
		return nil
	}
	if m == nil || !m.lives {
		if m != nil && m.past && r.flaw == "destroy of what is forgotten is an error" {
			return errors.New("no such machine")
		}
		if m != nil && m.told && r.flaw == "destroy of what is gone is an error" {
			return errors.New("no such machine")
		}
		if m != nil {
			m.told = true
		}
		return nil
	}
	if r.flaw == "destroy takes the neighbours along" {
		for _, other := range r.machines {
			if other.key.Run == req.Key.Run && strings.HasPrefix(string(other.key.Node), string(req.Key.Node)) {
				other.lives, other.spent = false, true
			}
		}
		return nil
	}
	if r.flaw == "destroy takes the shorter names along" {
		for _, other := range r.machines {
			if other.key.Run == req.Key.Run && other.key.Attempt == req.Key.Attempt && strings.HasPrefix(string(req.Key.Node), string(other.key.Node)) {
				other.lives, other.spent = false, true
			}
		}
		return nil
	}
	if r.flaw == "destroy never ends" {
		return errors.New("still going")
	}
	if !m.going {
		m.going, m.ended = true, true
		r.after(refGoing, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			m.lives, m.going, m.spent = false, false, true
			m.also = 0
			r.after(refForget, func() { r.mu.Lock(); m.past = true; r.mu.Unlock() })
		})
	}
	if r.flaw == "destroy takes the slot along" {
		for _, other := range r.machines {
			if other.key.Node == req.Key.Node && other.lives && other != m {
				other.lives, other.spent = false, true
			}
		}
	}
	if lost && r.flaw == "an error of destroy is ignored" {
		return nil
	}
	if r.flaw == "accepted is gone" {
		return nil
	}
	if r.flaw == "an error holds a secret" {
		return fmt.Errorf("still going, with %v", req.Spec.Boot.Env)
	}
	return errors.New("still going")
}

// ListMachines implements [provisioning.Lister].
func (r *reference) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		r.mu.Lock()
		var listed []provisioning.Machine
		for _, m := range r.machines {
			ours := m.key.Run == run || r.flaw == "a list of all runs" || r.flaw == "a list by prefix" && strings.HasPrefix(string(m.key.Run), string(run))
			if ours && m.listed && (m.lives && !m.going || r.flaw == "a list of what is gone") {
				listed = append(listed, provisioning.Machine{Lease: m.lease, Key: m.key, Dead: m.dead && r.flaw != "a list without the state" || r.flaw == "a list of the dead"})
			}
		}
		r.mu.Unlock()
		for i, m := range listed {
			switch {
			case i == r.page && r.flaw == "a list of one page":
				return
			case i%r.page == 0 && ctx.Err() != nil && r.flaw == "a list that is cut off":
				return
			case i%r.page == 0 && ctx.Err() != nil:
				yield(provisioning.Machine{}, ctx.Err())
				return
			}
			switch r.flaw {
			case "a list without attempts":
				m.Key.Attempt = 0
			case "a list without keys":
				m.Key = provisioning.ExternalKey{}
			}
			if !yield(m, nil) {
				return
			}
		}
		if r.flaw == "a list that always fails" {
			yield(provisioning.Machine{}, errReset)
		}
	}
}

// DrainNode implements [provisioning.Drainer].
func (r *reference) DrainNode(_ context.Context, req provisioning.DrainNodeRequest) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.machines[r.token(req.Key)]
	switch {
	case m == nil || !m.lives:
		if r.flaw == "a drain of what is gone is an error" {
			return errors.New("no such machine")
		}
		return provisioning.LeaseLost(errReset)
	case r.flaw == "a drain needs an agent" && req.Swactor == "":
		return errors.New("no such agent")
	case r.flaw == "work is found by agent" && req.Swactor == "", r.flaw == "work is found by spec" && req.Spec.Node != req.Key.Node:
		return nil
	case r.flaw == "a drain takes the machine along":
		m.lives, m.spent = false, true
	case r.flaw == "a drain succeeds only once" && m.draining:
		return errors.New("it is draining")
	case r.flaw == "a drain never ends", m.work > 0 && r.flaw != "a drain forgets the work":
		m.draining = true
		return provisioning.ErrStillWorking
	}
	m.draining = true
	return nil
}

func (r *reference) giveWork(key provisioning.ExternalKey) (end func(), err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.machines[r.token(key)]
	if m.draining && r.flaw != "a drain lets new work in" || r.flaw == "no node takes work" {
		return nil, errReset
	}
	m.work++
	return func() { r.mu.Lock(); defer r.mu.Unlock(); m.work-- }, nil
}

// slowDestroy waits until the machine is gone instead of returning errors.
type slowDestroy struct{ *reference }

func (s slowDestroy) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	for {
		if err := s.reference.DestroyLease(ctx, req); err == nil {
			return nil
		}
		tick := make(chan struct{})
		s.after(time.Second, func() { close(tick) })
		select {
		case <-tick:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (r *reference) live(key provisioning.ExternalKey) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.machines[r.token(key)]
	if m == nil {
		return 0, nil
	}
	if m.lives {
		return 1 + m.also, nil
	}
	return m.also, nil
}

func (r *reference) countAgents(key provisioning.ExternalKey) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m := r.machines[r.token(key)]; m != nil && m.lives {
		return m.agents, nil
	}
	return 0, nil
}

// kill ends a machine, whose disk is still billed.
func (r *reference) kill(key provisioning.ExternalKey) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.machines[r.token(key)]
	m.dead, m.ended, m.agents = true, true, 0
	if r.flaw != "no death is reported" && (!m.closed || r.flaw != "only a session reports a death") {
		m.sink.NodeLost("it was killed")
	}
	return nil
}

// callsOnly hides the optional interfaces of the reference.
func callsOnly(s *Subject, r *reference) { s.Backend = struct{ provisioning.EffectBackend }{r} }

// virtual is a clock that only advance moves.
type virtual struct {
	mu     sync.Mutex
	now    time.Duration
	timers []timer
}

type timer struct {
	at time.Duration
	do func()
}

func (v *virtual) after(d time.Duration, do func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	at := v.now + d
	place := sort.Search(len(v.timers), func(i int) bool { return v.timers[i].at > at })
	v.timers = slices.Insert(v.timers, place, timer{at, do})
}

func (v *virtual) advance(d time.Duration) {
	v.mu.Lock()
	end := v.now + d
	for len(v.timers) > 0 && v.timers[0].at <= end {
		next := v.timers[0]
		v.timers = v.timers[1:]
		v.now = next.at
		v.mu.Unlock()
		next.do()
		v.mu.Lock()
	}
	v.now = end
	v.mu.Unlock()
}

// results are those of all cases, in their order.
type results []caseResult

// run checks the subjects that newSubject makes, or only those cases.
func run(newSubject func() (subject Subject, closes func()), only ...string) (all results) {
	for _, c := range checkCases {
		if len(only) > 0 && !slices.Contains(only, c.name) {
			continue
		}
		subject, closes := newSubject()
		all = append(all, runCase(c, "check", subject, func(string, ...any) {}))
		closes()
	}
	return all
}

// report checks a reference with a flaw. Call it in a synctest bubble, so that
// real time costs nothing.
func report(flaw string, change func(*Subject, *reference), only ...string) results {
	return run(func() (Subject, func()) {
		s, r := subject(flaw)
		if change != nil {
			change(&s, r)
		}
		return s, func() { close(r.freed) }
	}, only...)
}

func subject(flaw string) (Subject, *reference) {
	clock := new(virtual)
	r := &reference{flaw: flaw, after: clock.after, freed: make(chan struct{}), page: 20, hosts: 30, machines: make(map[string]*refMachine), lose: make(map[string]bool)}
	return Subject{
		Backend:    r,
		Group:      provisioning.NodeGroupSpec{SwarmJoin: provisioning.SwarmJoinTemplate{JoinTokenRef: "vault:swarm/join-token"}},
		Live:       r.live,
		Agents:     r.countAgents,
		Work:       r.giveWork,
		LoseAnswer: r.loseAnswer,
		Kill:       r.kill,
		Advance:    clock.advance,
	}, r
}

// inRealTime gives a subject the settle time of the reference instead of a clock.
func inRealTime(s *Subject, r *reference) {
	s.Advance, s.Settle = nil, 2*refLag
	r.after = func(d time.Duration, do func()) { time.AfterFunc(d, do) }
}

// rules returns the rules that the backend breaks.
func (r results) rules() (names []string) {
	for _, c := range r {
		for _, b := range c.breaches {
			names = append(names, b.rule)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// of returns the names of the cases for which is returns true.
func (r results) of(is func(caseResult) bool) (names []string) {
	for _, c := range r {
		if is(c) {
			names = append(names, c.name)
		}
	}
	return names
}

func (r results) broken() []string  { return r.of(func(c caseResult) bool { return c.breaches != nil }) }
func (r results) skipped() []string { return r.of(func(c caseResult) bool { return c.skipped != "" }) }

// String returns the failures of all cases.
func (r results) String() string {
	var texts []string
	for _, c := range r {
		for _, problem := range c.problems() {
			texts = append(texts, c.name+": "+problem)
		}
	}
	return strings.Join(texts, "\n")
}

// throttling refuses every second create.
type throttling struct {
	*reference
	creates atomic.Int32
}

func (b *throttling) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if b.creates.Add(1)%2 == 0 {
		return provisioning.CreateLeaseResult{}, provisioning.Throttled(errors.New("too many creates"))
	}
	return b.reference.CreateLease(ctx, req)
}

// A provider that limits its creates still gets more machines than a page has.
func TestCheckWaitsForThrottledCreates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limit := func(s *Subject, r *reference) { s.Backend = &throttling{reference: r} }
		require.Empty(t, report("", limit, "list-whole").broken())
		require.Equal(t, []string{"list-whole"}, report("a list of one page", limit, "list-whole").broken())
	})
}

func TestCheckPassesReference(t *testing.T) {
	surplus := []string{"destroy-surplus", "destroy-unlisted", "node-lost"}
	optional := []string{"destroy-surplus", "destroy-unlisted", "list-whole", "list-own-run", "list-gone", "drain-idle", "drain-busy", "drain-unjoined", "drain-orphan"}
	for name, c := range map[string]struct {
		change  func(*Subject, *reference)
		skipped []string
	}{
		"as it is":                {nil, surplus},
		"destroy waits":           {func(s *Subject, r *reference) { s.Backend = slowDestroy{r} }, surplus},
		"in real time":            {inRealTime, surplus},
		"in real time, slowly":    {func(s *Subject, r *reference) { inRealTime(s, r); s.Backend = slowDestroy{r} }, surplus},
		"a dead machine is named": {func(s *Subject, r *reference) { r.flaw = "a dead machine is named" }, surplus},
		"its class is known":      {func(s *Subject, r *reference) { s.Classes = []Class{Token} }, []string{"list-lag", "destroy-surplus", "destroy-unlisted", "name-conflict", "node-lost"}},
		"it has two classes":      {func(s *Subject, r *reference) { s.Classes = []Class{Token, Name} }, []string{"list-lag", "destroy-surplus", "destroy-unlisted", "node-lost"}},
		"its list has no keys":    {func(s *Subject, r *reference) { r.flaw = "a list without keys" }, surplus},
		"it has only the calls":   {callsOnly, optional},
		"it has few hosts":        {func(s *Subject, r *reference) { r.hosts = 11 }, surplus},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				got := report("", c.change)
				require.Empty(t, got.String())
				require.Equal(t, c.skipped, got.skipped())
			})
		})
	}
}

func TestCheckFindsDrainsThatNeedAnAgentOrASpec(t *testing.T) {
	for flaw, name := range map[string]string{
		"a drain needs an agent": "drain-unjoined",
		"work is found by agent": "drain-orphan",
		"work is found by spec":  "drain-orphan",
	} {
		synctest.Test(t, func(t *testing.T) {
			require.Equal(t, []string{name}, report(flaw, nil, name).broken(), flaw)
		})
	}
}

// Check runs the cases as subtests of its caller.
func TestCheck(t *testing.T) {
	var ran []string
	t.Run("fake", func(t *testing.T) {
		Check(t, func(t *testing.T) Subject {
			ran = append(ran, t.Name())
			b := New(Config{})
			t.Cleanup(b.Close)
			return Subject{Backend: Lister{b}, Live: func(key provisioning.ExternalKey) (int, error) { return b.LiveKey(key), nil },
				Kill:    func(key provisioning.ExternalKey) error { b.Kill(key.Node); return nil },
				Advance: func(d time.Duration) { b.AdvanceTo(b.Now().Add(d)) }}
		}, "accepted-then-error", "agents")
	})
	require.Len(t, ran, len(checkCases)-2)
	require.Contains(t, ran, "TestCheck/fake/create-twice")
}

// The cases rent as many machines as they say, and their sum is in the comment of
// Check.
func TestCheckSaysWhatItRents(t *testing.T) {
	verify.Slow(t)
	for _, realTime := range []bool{false, true} {
		most, total := 0, 0
		for _, c := range checkCases {
			synctest.Test(t, func(t *testing.T) {
				s, r := subject("")
				r.hosts = 0
				if realTime {
					inRealTime(&s, r)
				}
				said := 0
				result := runCase(c, "check", s, func(format string, args ...any) {
					_, err := fmt.Sscanf(fmt.Sprintf(format, args...), "rents up to %d machine", &said)
					require.NoError(t, err)
				})
				close(r.freed)
				require.Empty(t, result.problems())
				if realTime && c.name == "list-lag" { // it depends on the settle time
					require.Less(t, r.made, said)
				} else {
					require.Equal(t, r.made, said, c.name)
				}
				most, total = max(most, said), total+said
			})
		}
		text, err := os.ReadFile("check.go")
		require.NoError(t, err)
		comment := strings.ReplaceAll(string(text), "\n// ", " ")
		if realTime {
			require.Contains(t, comment, fmt.Sprintf("In real time these are at most %d, and %d in total.", most, total))
		} else {
			require.Contains(t, comment, fmt.Sprintf("rent up to %d each", most))
		}
	}
}

// fakeReport checks a fake with the same script for every attempt of every
// case. Call it in a synctest bubble.
func fakeReport(class Class, script func(*Backend, provisioning.LogicalNodeID)) results {
	return run(func() (Subject, func()) {
		b := New(Config{Class: class, Lag: 30 * time.Second, Settle: time.Minute, JoinAfter: 5 * time.Second})
		for _, c := range checkCases {
			for i := range 5 {
				script(b, provisioning.NewLogicalNodeID(provisioning.NodeGroupID(c.name), i))
			}
		}
		return Subject{
			Backend: Drainer{b}, Classes: []Class{Token, Name, Label},
			Live:    func(key provisioning.ExternalKey) (int, error) { return b.LiveKey(key), nil },
			Agents:  b.agents,
			Kill:    func(key provisioning.ExternalKey) error { b.Kill(key.Node); return nil },
			Advance: func(d time.Duration) { b.AdvanceTo(b.Now().Add(d)) },
			LoseAnswer: func(key provisioning.ExternalKey, kind provisioning.OperationKind) {
				b.Script(key.Node, kind, DoneError())
			},
			Work: func(key provisioning.ExternalKey) (func(), error) {
				job, err := b.StartJob(key, 0)
				return job.Finish, err
			},
		}, b.Close
	})
}

// agents returns the number of agents on the machine of a key. Its session may be
// closed.
func (b *Backend) agents(key provisioning.ExternalKey) (int, error) {
	return b.count(key, func(a *account) int {
		if a.live() == nil {
			return 0
		}
		return 1
	}), nil
}

// TestCheckCases checks the list of cases per rule, and that each flaw below is
// found by the case made for it.
func TestCheckCases(t *testing.T) {
	verify.Slow(t)
	for flaw, name := range map[string]string{
		"every create buys":                                     "create-twice",
		"a create that was cut off is sent anew":                "cut-create-then-retry",
		"a start that was cut off is begun anew":                "cut-start-then-retry",
		"a create reads one page of the list":                   "crowded-account",
		"a create reads one page of its run":                    "crowded-account",
		"a create reads one page of its group":                  "crowded-account",
		"a look-up reads one page of the list":                  "crowded-account",
		"a destroy reads one page of the list":                  "crowded-account",
		"cancel ends nothing":                                   "cancel-ends-session",
		"a create that was answered with an error is sent anew": "accepted-then-error",
		"a lost answer is a rejection":                          "accepted-then-error",
		"a list that lags is believed":                          "list-lag",
		"a list that lags is believed when adopting":            "list-lag",
		"a name that is cut":                                    "name-conflict",
		"a spent token gives its dead lease":                    "spent-token",
		"destroy of what is forgotten is an error":              "destroy-twice",
		"an address is remembered":                              "address-reuse",
		"cancel ends the sessions of the slot":                  "two-attempts",
		"a ctx that is done is a rejection":                     "error-classes",
		"an adopted join is not reported again":                 "start-after-join",
		"a list of one page":                                    "list-whole",
		"a list that is cut off":                                "list-whole",
		"a list by prefix":                                      "list-own-run",
		"a list of what is gone":                                "list-gone",
		"a list without the state":                              "dead-machine",
		"a look-up finds the dead":                              "dead-machine",
		"a create looks for machines that run":                  "dead-machine",
		"a dead machine is not named":                           "dead-machine",
		"convergence is news only once":                         "converge-again",
		"cancel only hangs up":                                  "agents",
		"an agent ends with its session":                        "agents",
		"a drain succeeds only once":                            "drain-idle",
		"a drain forgets the work":                              "drain-busy",
	} {
		t.Run(flaw, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				got := report(flaw, nil)
				require.Contains(t, got.broken(), name)
				for _, c := range got {
					require.NotEmpty(t, c.why, c.name)
				}
			})
		})
	}
}

// The fake passes the check, even if its provider loses answers, is busy, or
// makes machines for cancelled creates.
func TestCheckPassesFake(t *testing.T) {
	verify.Slow(t)
	faults := map[string]func(*Backend, provisioning.LogicalNodeID){
		"none": func(*Backend, provisioning.LogicalNodeID) {},
		"lost answers": func(b *Backend, node provisioning.LogicalNodeID) {
			b.Script(node, create, DoneAmbiguous())
			b.Script(node, start, DoneAmbiguous())
			b.Script(node, destroy, DoneAmbiguous())
		},
		"late creates": func(b *Backend, node provisioning.LogicalNodeID) {
			b.Script(node, create, Late(20*time.Second))
		},
		"a busy provider": func(b *Backend, node provisioning.LogicalNodeID) {
			if node != "adopt-of-nothing-0" { // the case requires exactly ErrNothingToAdopt
				b.Script(node, create, RetryAfter(5*time.Minute))
			}
			b.Script(node, cancel, Ambiguous())
			b.Script(node, destroy, RetryAfter(5*time.Minute))
		},
	}
	for _, class := range []Class{Token, Name, Label} {
		for fault, script := range faults {
			t.Run(class.String()+", "+fault, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					got := fakeReport(class, script)
					require.Empty(t, got.String())
					require.Equal(t, []string{"node-lost"}, got.skipped())
				})
			})
		}
	}
}

// The kit finds a fake that is scripted to break the contract.
func TestCheckFindsFaultsOfFake(t *testing.T) {
	verify.Slow(t)
	for fault, c := range map[string]struct {
		rule   string
		script func(*Backend, provisioning.LogicalNodeID)
	}{
		"slow creates look at no context": {"B7", func(b *Backend, node provisioning.LogicalNodeID) {
			b.Script(node, create, Slow(15*time.Second))
		}},
		"a panic": {contract, func(b *Backend, node provisioning.LogicalNodeID) {
			b.Script(node, destroy, DonePanic())
		}},
	} {
		t.Run(fault, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				got := fakeReport(Token, c.script)
				require.Equal(t, []string{c.rule}, got.rules(), "%v", got)
			})
		})
	}
}

// expectBroken checks references with flaws. Each report must name the given
// rule and exactly the other rules listed for the flaw.
func expectBroken(t *testing.T, rule string, flaws map[string][]string) {
	for flaw, also := range flaws {
		t.Run(flaw, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				got := report(flaw, nil)
				require.ElementsMatch(t, append(also, rule), got.rules(), "%v", got)
			})
		})
	}
}

func TestBackend_B1Broken(t *testing.T) {
	verify.Slow(t)
	expectBroken(t, "B1", map[string][]string{
		"a create reads one page of the list":                   nil,
		"a create reads one page of its run":                    nil,
		"a create reads one page of its group":                  nil,
		"a look-up reads one page of the list":                  nil,
		"a start that was cut off is begun anew":                nil,
		"every start begins anew":                               {"B12"}, // also after the join
		"a second start is an error":                            {"B12"},
		"a second start begins an agent and hides it":           nil,
		"a second create buys under the same lease":             {"B2"}, // also where it comes later
		"a create that was cut off is sent anew":                nil,
		"every create buys":                                     {"B2", "B11"}, // also where a retry comes later, or the machine is dead
		"a create that was answered with an error is sent anew": nil,
	})
}

func TestBackend_B2Broken(t *testing.T) {
	expectBroken(t, "B2", map[string][]string{
		"the zone follows the hour":    nil,
		"the token goes with the hour": nil,
	})
}

func TestBackend_B3Broken(t *testing.T) {
	expectBroken(t, "B3", map[string][]string{
		"adopt looks at the list only":               nil,
		"a cut create is Rejected":                   nil,
		"a lost create is sent under another token":  nil,
		"a list that lags is believed":               nil,
		"a list that lags is believed when adopting": nil,
	})
}

func TestBackend_B4Broken(t *testing.T) {
	expectBroken(t, "B4", map[string][]string{
		"adopt buys":                        nil,
		"adopt buys and keeps it to itself": nil,
		"adopt answers a plain Rejected":    nil,
		"adopt finds nothing":               {"B11"}, // also where the machine is dead
		"a spent key is adopted anew":       nil,
	})
}

func TestBackend_B5Broken(t *testing.T) {
	expectBroken(t, "B5", map[string][]string{
		"an unknown session is an error":           nil,
		"destroy of what is gone is an error":      nil,
		"destroy of what is forgotten is an error": nil,
	})
}

func TestBackend_B6Broken(t *testing.T) {
	verify.Slow(t)
	expectBroken(t, "B6", map[string][]string{
		"accepted is gone": nil,

		"a destroy reads one page of the list": nil,
		"destroy never ends":                   nil,
		"a destroyed node joins":               nil,
		"an error of destroy is ignored":       nil,
	})
}

func TestBackend_B7Broken(t *testing.T) {
	expectBroken(t, "B7", map[string][]string{
		"create hangs":                       nil,
		"start hangs":                        nil,
		"a cut create is Rejected and there": {"B3"},
	})
}

func TestBackend_B8Broken(t *testing.T) {
	verify.Slow(t)
	expectBroken(t, "B8", map[string][]string{
		"a key without its attempt":          nil,
		"a key without its run":              nil,
		"a key that runs together":           nil,
		"a key that takes w-10 for w-1":      nil,
		"adopt takes a neighbour":            nil,
		"calls share a variable":             nil,
		"destroy takes the neighbours along": nil,

		"a longer name is taken for its beginning": nil,
		"destroy takes the shorter names along":    nil,
		"a name that is cut":                       nil,
		"a name in lower case":                     nil,
		"a name without what cannot be in it":      nil,
		"cancel ends the sessions of the slot":     nil,
		"destroy takes the slot along":             nil,
		"an address is remembered":                 nil,
		"a start just connects to the address":     nil,
	})
}

func TestBackend_B9Broken(t *testing.T) {
	expectBroken(t, "B9", map[string][]string{
		"the lease holds a secret":   nil,
		"an error holds a secret":    nil,
		"the session holds a secret": nil,
	})
}

func TestBackend_B10Broken(t *testing.T) {
	expectBroken(t, "B10", map[string][]string{
		"close before join":              nil,
		"the join names another session": nil,
	})
}

func TestBackend_B11Broken(t *testing.T) {
	expectBroken(t, "B11", map[string][]string{
		"a spent key buys again":             nil,
		"a spent token gives its dead lease": nil,

		"a create looks for machines that run": nil,
		"a dead machine is not named":          nil,
	})
}

func TestBackend_B12Broken(t *testing.T) {
	expectBroken(t, "B12", map[string][]string{
		"an adopted join is not reported again":   nil,
		"an adopted close is not reported again":  nil,
		"an adopted session only closes":          nil,
		"an adopted session has another agent":    nil,
		"a session that ended well is begun anew": nil,
	})
}

func TestBackend_B13Broken(t *testing.T) {
	expectBroken(t, "B13", map[string][]string{
		"convergence is news only once":                 nil,
		"convergence of an unknown session is an error": nil,
	})
}

func TestBackend_B14Broken(t *testing.T) {
	expectBroken(t, "B14", map[string][]string{
		"a list of one page":       nil,
		"a list that is cut off":   nil,
		"a list of all runs":       nil,
		"a list by prefix":         nil,
		"a list of what is gone":   nil,
		"a list of the dead":       nil,
		"a list without the state": nil,
		"a list without attempts":  nil,
		"a list that always fails": nil,
	})
}

func TestBackend_ContractBroken(t *testing.T) {
	verify.Slow(t)
	expectBroken(t, contract, map[string][]string{
		"no lease":                          nil,
		"no session":                        nil,
		"no capacity":                       nil,
		"never answers":                     nil,
		"create panics":                     nil,
		"create leaves its goroutine":       nil,
		"destroy panics":                    nil,
		"a ctx that is done is a rejection": nil,
		"a look-up that is cut off loses the machine":      nil,
		"a lost answer is a rejection":                     nil,
		"gone is not yet":                                  nil,
		"a look-up finds the dead":                         nil,
		"an endpoint without a host":                       nil,
		"an endpoint without a port":                       nil,
		"a create answers half an endpoint":                nil,
		"the join names no agent":                          nil,
		"cancel takes the machine along":                   nil,
		"cancel ends nothing":                              nil,
		"cancel only hangs up":                             nil,
		"an agent ends with its session":                   nil,
		"convergence takes the machine along":              {"B12"}, // a later start finds no machine
		"cancel looks at an endpoint that it may not have": nil,
		"a drain never ends":                               nil,
		"a drain succeeds only once":                       nil,
		"a drain takes the machine along":                  nil,
		"a drain of what is gone is an error":              nil,
		"a drain forgets the work":                         nil,
		"a drain lets new work in":                         nil,
		"no node takes work":                               nil,
	})
}

// NotStarted promises that the provider never received the create, so the
// driver forgets it.
func TestCheckDoubtsNotStarted(t *testing.T) {
	for _, flaw := range []string{
		"a ctx that is done buys and is NotStarted", "the first create buys and is NotStarted",
		"a cut create is NotStarted", "a lost answer is NotStarted",
	} {
		for name, change := range map[string]func(*Subject, *reference){
			"as it is":     nil,
			"in real time": inRealTime,
		} {
			t.Run(flaw+", "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					got := report(flaw, change)
					require.Equal(t, []string{contract}, got.rules(), "%v", got)
					require.Contains(t, got.String(), "every create of a key was answered NotStarted, and ")
					require.NotContains(t, got.String(), "left behind")
				})
			})
		}
	}
}

// NotStarted is right for a backend that gives up before it sends the request.
func TestCheckBelievesNotStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := report("", func(s *Subject, r *reference) { s.Backend = provisioning.RateLimited(s.Backend, open{}) })
		require.Empty(t, got.String())
	})
}

// open is a limiter that fails only if ctx has ended.
type open struct{}

func (open) Wait(ctx context.Context) error { return ctx.Err() }

// Each case with a missing hook fails. A skipped case would read as a pass.
func TestCheckSubject(t *testing.T) {
	verify.Slow(t)
	boom := errors.New("boom")
	for name, c := range map[string]struct {
		change  func(*Subject, *reference)
		problem string
	}{
		"no backend":     {func(s *Subject, r *reference) { s.Backend = nil }, "the case needs Subject.Backend"},
		"nobody counts":  {func(s *Subject, r *reference) { s.Live = nil }, "the case needs Subject.Live"},
		"no agents":      {func(s *Subject, r *reference) { s.Agents = nil }, "agents: contract: the case needs Subject.Agents"},
		"no kill":        {func(s *Subject, r *reference) { s.Kill = nil }, "dead-machine: contract: the case needs Subject.Kill"},
		"no work":        {func(s *Subject, r *reference) { s.Work = nil }, "drain-busy: contract: the case needs Subject.Work"},
		"no answer lost": {func(s *Subject, r *reference) { s.LoseAnswer = nil }, "accepted-then-error: contract: the case needs Subject.LoseAnswer"},
		"no settle time": {func(s *Subject, r *reference) { inRealTime(s, r); s.Settle = 0 }, "list-lag: contract: the case needs Subject.Settle or Subject.Advance (for a backend in memory, "},
		"no join":        {func(s *Subject, r *reference) { r.flaw = "joins are seen elsewhere" }, "join-before-close: contract: no join was reported"},
		"no valid group": {func(s *Subject, r *reference) { s.Group.Shape.DiskGB = -1 }, "the subject: panic: Subject.Group: "},
		"live fails": {func(s *Subject, r *reference) {
			s.Live = func(provisioning.ExternalKey) (int, error) { return 0, boom }
		}, "Subject.Live failed: boom"},
		"agents fails": {func(s *Subject, r *reference) {
			s.Agents = func(provisioning.ExternalKey) (int, error) { return 0, boom }
		}, "Subject.Agents failed: boom"},
		"kill fails":       {func(s *Subject, r *reference) { s.Kill = func(provisioning.ExternalKey) error { return boom } }, "Subject.Kill failed: boom"},
		"live panics":      {func(s *Subject, r *reference) { s.Live = func(provisioning.ExternalKey) (int, error) { panic(boom) } }, "the subject: panic: boom"},
		"advance panics":   {func(s *Subject, r *reference) { s.Advance = func(time.Duration) { panic(boom) } }, "the subject: panic: boom"},
		"patience too low": {func(s *Subject, r *reference) { s.Patience = time.Millisecond }, "Patience"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				got := report("", c.change)
				require.Contains(t, got.rules(), contract, "%v", got)
				require.Contains(t, got.String(), c.problem)
			})
		})
	}
}

// A subject may end the test. The kit still gives the machines back.
func TestCheckGivesBackWhenTheTestEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, r := subject("")
		counts := 0
		s.Live = func(key provisioning.ExternalKey) (int, error) {
			if counts++; counts == 1 {
				runtime.Goexit() // as t.FailNow does
			}
			return r.live(key)
		}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			runCase(checkCases[slices.IndexFunc(checkCases, func(c checkCase) bool { return c.name == "create-twice" })], "check", s, t.Logf)
		}()
		<-ended
		require.Equal(t, 1, r.made)
		for _, m := range r.machines {
			require.True(t, m.spent)
		}
	})
}

// The kit lists machines that could not be destroyed, because they are billed.
func TestCheckTellsWhatIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := report("destroy never ends", nil, "walk")
		require.Contains(t, got.String(), "walk: a machine may be left behind and billed: walk-0 of run check, attempt 1 (k")
	})
}

// A failure says what was observed, what to do instead, and why the case matters.
func TestCheckTeaches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := report("destroy of what is gone is an error", nil, "destroy-twice")
		require.Equal(t, []string{"B5: DestroyLease of a machine that is gone returned Rejected error \"no such machine\"\n" +
			"    instead: return nil from DestroyLease if the provider answers \"not found\"\n" +
			"    why:     the driver repeats a destroy whose answer was lost, and machines can disappear without a destroy; if an absent machine is an error, the slot is never used again",
		}, got[0].problems())

		seen := breach{"B1", "two machines", "adopt"}
		require.Equal(t, []string{"B1: two machines\n    instead: adopt", "B7: it hangs\n    instead: end"},
			caseResult{breaches: []breach{seen, {"B7", "it hangs", "end"}, seen}}.problems(), "each is listed once")
	})
}

// The cases of B3 find its mistakes in real time, too.
func TestBackend_B3BrokenInRealTime(t *testing.T) {
	for flaw, name := range map[string]string{
		"adopt looks at the list only":               "late-create-then-adopt",
		"a cut create is Rejected":                   "late-create-then-adopt",
		"a lost create is sent under another token":  "late-create-then-destroy",
		"a list that lags is believed":               "list-lag",
		"a list that lags is believed when adopting": "list-lag",
	} {
		t.Run(flaw, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				require.Equal(t, []string{"B3"}, report(flaw, inRealTime, name).rules())
			})
		})
	}
}

// Lists differ in page size, order and filter. The kit notices in each of them
// that a backend reads only the first page. A backend of AutoSpotting did that:
// https://github.com/LeanerCloud/AutoSpotting/issues/98
func TestCheckSeesEveryPageSize(t *testing.T) {
	verify.Slow(t)
	const list, unlimited = "a create reads one page of the list", 1 << 30
	for _, c := range []struct {
		flaw        string
		page        int
		newestFirst bool
		realTime    bool
	}{
		{list, 10, false, true},
		{list, 20, false, true},
		{list, 20, true, true},
		{list, 25, false, true},
		{list, 25, true, true},
		{list, 20, false, false},
		{list, 20, true, false},
		{list, 1000, false, false},
		{list, 1000, true, false},
		{list, unlimited, false, false},
		{"a look-up reads one page of the list", 1000, false, false},
		{"a look-up reads one page of the list", 1000, true, false},
		{"a create reads one page of its run", 1000, false, false},
		{"a create reads one page of its run", 1000, true, false},
		{"a create reads one page of its group", 1000, false, false},
		{"a create reads one page of its group", 1000, true, false},
		{"a list of one page", 20, false, true},
		{"a list of one page", 1000, false, false},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				name := "crowded-account"
				if c.flaw == "a list of one page" {
					name = "list-whole"
				}
				got := report(c.flaw, func(s *Subject, r *reference) {
					r.page, r.newestFirst, r.hosts = c.page, c.newestFirst, 0
					if c.realTime {
						inRealTime(s, r)
					}
				}, name)
				require.Equal(t, c.page != unlimited, got.broken() != nil, "%v", got)
				require.Empty(t, got[0].left)
			})
		})
	}
}

// A list shows the deaths that a backend does not report. Without a list, nothing
// does.
func TestCheckSeesUnreportedDeaths(t *testing.T) {
	for _, flaw := range []string{"no death is reported", "only a session reports a death"} {
		t.Run(flaw, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				require.Empty(t, report(flaw, nil).String())
				got := report(flaw, callsOnly)
				require.Equal(t, []string{"node-lost"}, got.broken(), "%v", got)
				require.Equal(t, []string{"B14"}, got.rules())
			})
		})
	}
}

// brokenCancel is a fake whose cancel ends nothing.
type brokenCancel struct{ *Backend }

func (brokenCancel) CancelBootstrap(context.Context, provisioning.CancelBootstrapRequest) error {
	return nil
}

// The kit finds this flaw however slow the bootstraps are. It cannot find it if
// the node joins before the cancel, because a start then reports the join again,
// whether the session was ended or not.
func TestCheckSeesACancelThatEndsNothing(t *testing.T) {
	for _, joinAfter := range []time.Duration{time.Second, 20 * time.Minute} {
		t.Run(joinAfter.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for _, broken := range []bool{false, true} {
					got := run(func() (Subject, func()) {
						b := New(Config{JoinAfter: joinAfter})
						s := Subject{Backend: b, Live: func(key provisioning.ExternalKey) (int, error) { return b.LiveKey(key), nil },
							Advance: func(d time.Duration) { b.AdvanceTo(b.Now().Add(d)) }}
						if broken {
							s.Backend = brokenCancel{b}
						}
						return s, b.Close
					}, "cancel-ends-session")
					var want []string
					if broken {
						want = []string{contract}
					}
					require.Equal(t, want, got.rules(), "%v", got)
				}
			})
		})
	}
}

// drainingCancel is a fake whose cancel first drains the node.
type drainingCancel struct{ Drainer }

func (d drainingCancel) CancelBootstrap(ctx context.Context, req provisioning.CancelBootstrapRequest) error {
	if err := d.DrainNode(ctx, provisioning.DrainNodeRequest{Key: req.Key, Operation: req.Operation, Spec: req.Spec, Lease: req.Lease}); err != nil {
		return err
	}
	return d.Drainer.CancelBootstrap(ctx, req)
}

func TestCheckSeesACancelThatEndsWork(t *testing.T) {
	for _, c := range []struct {
		takesWork, drains bool
		want              []string
	}{{false, false, nil}, {true, false, []string{contract}}, {true, true, nil}} {
		synctest.Test(t, func(t *testing.T) {
			got := run(func() (Subject, func()) {
				b := New(Config{JoinAfter: time.Second})
				s := Subject{Backend: Drainer{b}, TakesWork: c.takesWork,
					Live:    func(key provisioning.ExternalKey) (int, error) { return b.LiveKey(key), nil },
					Advance: func(d time.Duration) { b.AdvanceTo(b.Now().Add(d)) },
					Work: func(key provisioning.ExternalKey) (func(), error) {
						job, err := b.StartJob(key, 0)
						return job.Finish, err
					}}
				if c.drains {
					s.Backend = drainingCancel{Drainer{b}}
				}
				return s, b.Close
			}, "cancel-ends-session")
			require.Equal(t, c.want, got.rules(), "%+v: %v", c, got)
		})
	}
}
