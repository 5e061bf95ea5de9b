// Package replicas shares the clusters of a service between its processes, with etcd.
// One process, a replica, drives each cluster. When it ends or falls silent, another
// replica continues with the same machines.
package replicas

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
)

// DefaultLease is the default of [Config.Lease]. MinLease is the shortest one: the
// election of an etcd leader takes seconds, in which no lease can be renewed.
const (
	DefaultLease = 10 * time.Second
	MinLease     = 5 * time.Second
)

// Config configures a [Replica]. Etcd and Controller are required.
type Config struct {
	Etcd *clientv3.Client
	// Prefix is that of all keys. All replicas of a service need the same, and other
	// services need another one. "" means "provisioning/". The values contain the
	// environment, arguments and commands of the nodes in clear text.
	Prefix string
	// Address is the HOST:PORT at which the other processes reach the HTTP server of
	// this one. Only Forward and StatusPage need it. [Status.Owner] shows it.
	Address string
	// TLS, if not nil, is the client configuration with which requests are forwarded
	// over HTTPS. Nil means plain HTTP.
	TLS *tls.Config
	// Controller returns the configuration of a run that this replica takes over.
	// It need not set Shape, Store, Overlap and Context. A StoreProbeInterval of 0
	// means never, because the replica checks all its runs with one read.
	Controller func(run provisioning.RunID) (provisioning.ControllerConfig, error)
	// Lease is how long the runs of a silent replica wait for another one. 0 means
	// [DefaultLease]. A replica that cannot renew its lease in time stops its calls
	// and drives nothing until it reaches etcd again.
	Lease time.Duration
	// OnEvent, if not nil, is called for each event, never concurrently. It must not
	// block.
	OnEvent func(Event)
}

// EventKind says what happened to a run.
type EventKind string

// The kinds of events.
const (
	Claimed    EventKind = "claimed"     // this replica drives the run now
	HandedOver EventKind = "handed over" // another replica may drive it, or its records are deleted
	Lost       EventKind = "lost"        // the lease has ended, or another replica drives it already
	Failed     EventKind = "failed"      // see Err; this replica tries again
)

// Event is something that happened to a run of this replica, or to the replica itself if
// Run is empty.
type Event struct {
	Kind EventKind
	Run  provisioning.RunID
	Err  error
}

// Replica is one process of the service. All methods are safe for concurrent use. All but
// Controller also work while Run does not run.
type Replica struct {
	config  Config
	name    string        // differs from those of all earlier processes
	running sync.Mutex    // held by Run
	telling sync.Mutex    // held during OnEvent
	wake    chan struct{} // has Run look at all runs again
	places  chan struct{} // limits the runs that use etcd at once

	transport http.RoundTripper // to other replicas; nil means the default
	updates   updateQueues
	alarm     atomic.Pointer[alarm]

	mu     sync.Mutex
	runs   map[provisioning.RunID]*run
	claims confirmedHeads
}

// New returns a replica. Call Run to have it drive its share of the runs.
func New(config Config) (*Replica, error) {
	config.Lease = cmp.Or(config.Lease, DefaultLease)
	config.Prefix = cmp.Or(config.Prefix, "provisioning/")
	var faults []error
	if config.Etcd == nil {
		faults = append(faults, fmt.Errorf("%w: Etcd is nil", provisioning.ErrInvalidConfig))
	}
	if config.Controller == nil {
		faults = append(faults, fmt.Errorf("%w: Controller is nil", provisioning.ErrInvalidConfig))
	}
	if config.Lease < MinLease {
		faults = append(faults, fmt.Errorf("%w: Lease is %v, must be at least %v", provisioning.ErrInvalidConfig, config.Lease, MinLease))
	}
	if faults != nil {
		return nil, errors.Join(faults...)
	}
	host, _ := os.Hostname() // only makes the name readable
	var transport http.RoundTripper
	if config.TLS != nil {
		transport = &http.Transport{TLSClientConfig: config.TLS.Clone(), TLSHandshakeTimeout: 10 * time.Second, IdleConnTimeout: time.Minute}
	}
	return &Replica{config: config, name: host + "-" + strings.ToLower(rand.Text()[:8]), transport: transport, claims: make(confirmedHeads),
		wake: make(chan struct{}, 1), places: make(chan struct{}, maxPlaces), runs: make(map[provisioning.RunID]*run)}, nil
}

// Controller returns the controller of a run if this replica drives it, for example to
// explain what it does. Do not close it. To change something, use the methods of Replica:
// the run may move at any time.
func (r *Replica) Controller(run provisioning.RunID) (*provisioning.Controller, bool) {
	if o := r.driving(run); o != nil {
		return o.controller, true
	}
	return nil, false
}

// driving returns a run if it has a controller here, and otherwise nil.
func (r *Replica) driving(run provisioning.RunID) *run {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := r.runs[run]
	if o == nil || o.ended || o.controller == nil {
		return nil
	}
	return o
}

func (r *Replica) tell(kind EventKind, run provisioning.RunID, err error) {
	if r.config.OnEvent == nil {
		return
	}
	r.telling.Lock()
	defer r.telling.Unlock()
	r.config.OnEvent(Event{kind, run, err})
}

// rouse has Run look at all runs again.
func (r *Replica) rouse() {
	select {
	case r.wake <- struct{}{}:
	default: // it is about to
	}
}
