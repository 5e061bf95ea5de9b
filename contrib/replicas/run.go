package replicas

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/status"
)

const (
	maxPlaces   = 32               // runs that use etcd at once to begin or to write their status
	handOver    = 5 * time.Second  // for running calls, before they are canceled
	retryFailed = 30 * time.Second // until a run that could not be driven is tried again
	avoidFailed = 10 * 60          // seconds until a replica gets a run again that it could not drive
)

// run is a cluster that this replica drives, or is about to.
type run struct {
	*Replica
	id           provisioning.RunID
	lease        *lease
	ctx          context.Context // done when the run is to be handed over
	leaveBecause context.CancelCauseFunc
	calls        sync.WaitGroup // of the backend
	epoch        int64          // the create revision of the owner key
	keep         time.Duration  // how long the run is driven after its teardown

	serving sync.Mutex
	served  int64           // the revision up to which requests are carried out; guarded by serving
	taken   map[string]bool // keys of the requests that are being carried out; guarded by serving

	writing   sync.Mutex  // held while the status is written
	outdated  atomic.Bool // the status is to be written
	unwritten atomic.Bool // etcd has refused the last status

	// Replica.mu guards the rest.
	controller *provisioning.Controller // nil until the run is claimed
	page       func() http.Handler      // made at the first call, because it records events
	driven     bool                     // the first pass has run, so requests are carried out
	removal    []clientv3.Op            // deletes the run when it is released
	idleAt     int64                    // without removal if there is a request after this revision
	gone       *time.Timer              // calls retire after a teardown
	ended      bool
	retryAt    time.Time // if the run could not be driven
}

// leave has the run handed over.
func (o *run) leave() { o.leaveBecause(nil) }

// drive claims the run, drives it until its ctx is done, and hands it over.
func (o *run) drive() {
	defer o.leave()
	var store *store
	config, err := o.config.Controller(o.id) // may take its time
	if err == nil {
		o.places <- struct{}{}
		if store, err = o.claim(); store != nil {
			err = o.open(store, config)
		}
		<-o.places
	}
	event := HandedOver
	if o.controller != nil {
		o.tell(Claimed, o.id, nil)
		err = o.controller.Run(o.ctx)
		if o.lease.Err() != nil || errors.Is(cmp.Or(err, context.Cause(o.ctx)), provisioning.ErrFenced) {
			event = Lost
		}
		err = errors.Join(err, o.close())
	}
	wanted := o.ctx.Err() == nil && event != Lost // read first, because the release may end ctx
	if store != nil || err != nil {
		err = errors.Join(err, o.release(err != nil && wanted))
	}
	o.mu.Lock()
	o.ended = true
	if o.gone != nil {
		o.gone.Stop()
	}
	if err != nil && wanted {
		event, o.retryAt = Failed, time.Now().Add(retryFailed)
	}
	o.mu.Unlock()
	if o.controller != nil || event == Failed {
		o.tell(event, o.id, err)
	}
	o.rouse()
}

// owns is the condition of every transaction of the owner. Before the run is claimed, it
// means that nobody owns it.
func (o *run) owns() clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(o.key("owners", o.id)), "=", o.epoch)
}

// write does nothing if this replica does not own the run any more, and then stops
// driving it.
func (o *run) write(ops ...clientv3.Op) error {
	answer, err := o.transact(o.lease, []clientv3.Cmp{o.owns()}, ops, nil)
	if err == nil && !answer.Succeeded {
		o.leave()
	}
	return err
}

// claim makes this replica the owner of the run. It returns nil if another replica owns
// the run, or if there is no such run any more.
func (o *run) claim() (*store, error) {
	owner, head := o.key("owners", o.id), clientv3.OpGet(o.key("head", o.id))
	answer, err := o.transact(o.ctx, []clientv3.Cmp{missing(owner), exists(o.key("runs", o.id))},
		[]clientv3.Op{clientv3.OpPut(owner, cmp.Or(o.config.Address, o.name), clientv3.WithLease(o.lease.id)), head}, []clientv3.Op{clientv3.OpGet(owner), head})
	if err != nil {
		return nil, err
	}
	o.epoch = answer.Header.Revision
	if !answer.Succeeded {
		kvs := found(answer, 0)
		if len(kvs) == 0 || clientv3.LeaseID(kvs[0].Lease) != o.lease.id {
			return nil, nil
		}
		o.epoch = kvs[0].CreateRevision // the answer to an earlier claim was lost
	}
	s := &store{run: o}
	for _, kv := range found(answer, 1) {
		s.head = kv.ModRevision
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.claims[o] = s.head
	return s, nil
}

// open makes the controller of the run. A new run begins with the first valid shape
// that was submitted. If there is none, the run is removed.
func (o *run) open(s *store, config provisioning.ControllerConfig) error {
	spawn := config.Go
	if spawn == nil {
		spawn = func(f func()) { go f() }
	}
	config.Go = func(f func()) {
		o.calls.Add(1)
		spawn(func() {
			defer o.calls.Done()
			f()
		})
	}
	// Machines may still appear after a teardown. Listings find them.
	o.keep = cmp.Or(config.SettleTime, provisioning.DefaultSettleTime) + 3*max(0, cmp.Or(config.InventoryInterval, provisioning.DefaultInventoryInterval))
	config.Store, config.Context, config.Overlap = s, o.lease, o.config.Lease
	// checkClaims and alarmText watch over idle runs, without a write for each of them.
	config.StoreProbeInterval = cmp.Or(config.StoreProbeInterval, -1)
	config.Shape = provisioning.ClusterShape{RunID: o.id} // the shape on record stays in force
	if s.head != 0 {
		return o.begin(config)
	}
	for {
		requests, revision, err := o.requests(0)
		if err != nil {
			return err
		}
		first := slices.IndexFunc(requests, func(q request) bool { return q.Shape != nil && q.Answer == nil })
		if first < 0 {
			for _, q := range requests {
				if q.Answer == nil {
					err = errors.Join(err, o.answer(q, cmp.Or(q.unreadable, fmt.Errorf("%w: %s", ErrUnknownRun, o.id))))
				}
			}
			o.remove(revision, clientv3.OpDelete(o.key("runs", o.id)))
			return err
		}
		config.Shape = *requests[first].Shape
		requests[first].Begun = true
		if err = o.update(requests[first]); err == nil {
			err = o.begin(config)
		}
		if !errors.Is(err, provisioning.ErrInvalidShape) {
			return err
		} else if err := o.answer(requests[first], err); err != nil {
			return err
		}
	}
}

func (o *run) begin(config provisioning.ControllerConfig) error {
	c, err := provisioning.NewController(config)
	if err != nil {
		return err
	}
	c.OnEvent(o.passed)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.controller, o.page = c, sync.OnceValue(func() http.Handler { return status.Handler(c) })
	return nil
}

// passed is called for each event of the controller.
func (o *run) passed(e provisioning.Event) {
	if e.Kind != provisioning.EventPass && e.Kind != provisioning.EventStoreFailed {
		return
	}
	o.mu.Lock()
	first := !o.driven
	o.driven = true
	o.mu.Unlock()
	if first { // not before, because a Teardown would run the passes itself
		go o.serveRequests(allRequests)
	}
	o.publish(publishEvery)
}

// close waits for the running calls and records their results. The next owner repeats
// those that take too long.
func (o *run) close() error {
	idle := make(chan struct{})
	go func() {
		o.calls.Wait()
		close(idle)
	}()
	select {
	case <-idle:
	case <-time.After(handOver):
	case <-o.lease.Done():
	}
	ctx, stop := context.WithTimeout(o.lease, handOver)
	defer stop()
	_, err := o.controller.Close(ctx)
	return err
}

// remove has the run deleted when it is released, unless a request comes after a
// revision.
func (o *run) remove(idleAt int64, removal ...clientv3.Op) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.idleAt, o.removal = idleAt, removal
}

// release lets another replica claim the run. If this one has failed to drive it, others
// are preferred for a while.
func (o *run) release(failed bool) error {
	var preferOthers []clientv3.Op
	if failed {
		lease, err := persist(o.lease, o.config.Etcd, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
			return o.config.Etcd.Grant(ctx, avoidFailed)
		})
		if err != nil {
			return err
		}
		preferOthers = append(preferOthers, clientv3.OpPut(o.key("refused", o.id)+"/"+o.name, "", clientv3.WithLease(lease.ID)))
	}
	o.mu.Lock()
	removal := o.removal
	idle := clientv3.Compare(clientv3.CreateRevision(o.key("requests", o.id)+"/"), "<", o.idleAt+1).WithPrefix()
	o.mu.Unlock()
	return o.write(append(preferOthers, clientv3.OpTxn([]clientv3.Cmp{idle}, removal, nil), clientv3.OpDelete(o.key("owners", o.id)))...)
}
