// This file hands the keys of etcd from one build to the other.

package compat

import (
	"context"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/contrib/replicas/etcdtest"
)

// Each state begins with four ready nodes. changes is what the provider sees during after.
var etcdStates = []struct {
	name          string
	before, after func(*replica)
	changes       string
}{
	{"scaled-by-update",
		func(r *replica) { r.grow(2); r.awaitReady(6) },
		func(r *replica) { r.awaitReady(6); r.grow(1); r.awaitReady(7) },
		"rented [w-5:v1], destroyed []"},
	{"ambiguous-create",
		func(r *replica) {
			r.cloud.set("answers are lost")
			r.grow(1)
			r.await(func(p.Status) bool { defer r.cloud.lock()(); return len(r.cloud.Machines) == 5 })
		},
		func(r *replica) { r.awaitReady(5) },
		nothing},
	{"draining",
		func(r *replica) {
			r.cloud.set("nodes work")
			r.grow(-1)
			r.await(func(s p.Status) bool { return s.Ready == 3 && s.Billed == 4 })
		},
		func(r *replica) { r.awaitReady(3) },
		"rented [], destroyed [w-2:v1]"},
	{"paused",
		func(r *replica) { must(r.t, r.Pause(r.ctx, "farm")); r.grow(1) },
		func(r *replica) {
			r.await(func(s p.Status) bool { return s.Paused && s.Billed == 4 })
			must(r.t, r.Resume(r.ctx, "farm"))
			r.awaitReady(5)
		},
		"rented [w-3:v1], destroyed []"},
}

type replica struct {
	*replicas.Replica
	t       *testing.T
	ctx     context.Context
	cloud   *cloud
	beganAt time.Time
	failed  chan error
	stop    func()
}

func startReplica(t *testing.T, etcd *clientv3.Client, c *cloud) *replica {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	done := make(chan struct{})
	r := &replica{t: t, ctx: ctx, cloud: c, beganAt: time.Now(), failed: make(chan error, 1), stop: func() { cancel(); <-done }}
	var err error
	r.Replica, err = replicas.New(replicas.Config{Etcd: etcd, Lease: time.Minute,
		OnEvent: func(e replicas.Event) {
			if e.Kind == replicas.Failed && e.Run != "" && len(r.failed) == 0 {
				r.failed <- e.Err
			}
		},
		Controller: func(p.RunID) (p.ControllerConfig, error) { return p.ControllerConfig{Backend: c}, nil }})
	must(t, err)
	go func() { r.Run(ctx); close(done) }()
	t.Cleanup(r.stop)
	return r
}

func (r *replica) grow(n int) {
	must(r.t, r.Update(r.ctx, "farm", func(s *p.ClusterShape) { s.Group("w").Count += n }))
}

// await waits until this replica has published a status for which holds returns true.
func (r *replica) await(holds func(p.Status) bool) {
	r.t.Helper()
	for ; len(r.failed) == 0; time.Sleep(50 * time.Millisecond) {
		s, err := r.Status(r.ctx, "farm")
		if must(r.t, err); s.At.After(r.beganAt) && holds(s.Cluster) {
			return
		}
	}
	must(r.t, <-r.failed)
}

func (r *replica) awaitReady(n int) {
	r.t.Helper()
	r.await(func(s p.Status) bool { return s.Ready == n && s.Billed == n })
}

var startingEtcd sync.Mutex

// startEtcd starts one server at a time. In the releases, two servers that start together can draw the same port.
func startEtcd(t *testing.T) *clientv3.Client {
	startingEtcd.Lock()
	defer startingEtcd.Unlock()
	return etcdtest.Start(t, 1).Client(t)
}

func TestWriteEtcd(t *testing.T) {
	for _, state := range etcdStates {
		t.Run(state.name, func(t *testing.T) {
			t.Parallel()
			etcd := startEtcd(t)
			r := startReplica(t, etcd, newCloud())
			must(t, r.Submit(r.ctx, shape()))
			r.awaitReady(4)
			state.before(r)
			r.stop()
			all, err := etcd.Get(t.Context(), "", clientv3.WithPrefix())
			must(t, err)
			keys := map[string][]byte{}
			for _, kv := range all.Kvs {
				if kv.Lease == 0 {
					keys[string(kv.Key)] = kv.Value
				}
			}
			save(t, state.name+"-keys.json", keys)
			save(t, state.name+"-cloud.json", r.cloud)
		})
	}
}

func TestReadEtcd(t *testing.T) {
	for _, state := range etcdStates {
		t.Run(state.name, func(t *testing.T) {
			t.Parallel()
			etcd, c := startEtcd(t), newCloud()
			var keys map[string][]byte
			load(t, state.name+"-keys.json", &keys)
			load(t, state.name+"-cloud.json", c)
			for key, value := range keys {
				_, err := etcd.Put(t.Context(), key, string(value))
				must(t, err)
			}
			state.after(startReplica(t, etcd, c))
			if got := c.changes(); got != state.changes {
				t.Fatalf("%s; want: %s", got, state.changes)
			}
		})
	}
}
