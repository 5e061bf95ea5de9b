package stores

import (
	"context"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/contrib/replicas/etcdtest"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// etcdKeys is what the replicas leave of a paused cluster with five machines, whose shape asks for a sixth.
type etcdKeys struct {
	Values   map[string][]byte // without those that end with a lease
	Machines []machine
	Shape    p.ClusterShape
}

func TestEtcd(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t, 1).Client(t)
	erase := func(t *testing.T) {
		_, err := etcd.Delete(t.Context(), "", clientv3.WithPrefix())
		fixture.Must(t, err)
	}
	record := func(t *testing.T) etcdKeys {
		erase(t)
		r := startReplica(t, etcd, new(cloud))
		fixture.Must(t, r.Submit(r.ctx, firstShape()))
		r.awaitReady(4)
		r.grow(1)
		r.awaitReady(5)
		fixture.Must(t, r.Pause(r.ctx, run))
		r.grow(1)
		kept := etcdKeys{Values: map[string][]byte{}, Machines: r.cloud.machines(), Shape: r.grow(0)}
		r.stop()
		all, err := etcd.Get(t.Context(), "", clientv3.WithPrefix())
		fixture.Must(t, err)
		for _, pair := range all.Kvs {
			if pair.Lease == 0 {
				kept.Values[string(pair.Key)] = pair.Value
			}
		}
		return kept
	}
	fixture.Each(t, "etcd.json.gz", record, func(t *testing.T, kept etcdKeys) {
		erase(t)
		for key, value := range kept.Values {
			_, err := etcd.Put(t.Context(), key, string(value))
			fixture.Must(t, err)
		}
		provider := new(cloud)
		for _, m := range kept.Machines {
			provider.rented = append(provider.rented, &m)
		}
		r := startReplica(t, etcd, provider)
		r.awaitReady(5)
		fixture.Whole(t, "shape", kept.Shape.Groups, r.grow(0).Groups)
		r.expectChanges()
		fixture.Must(t, r.Resume(r.ctx, run))
		r.awaitReady(6)
		r.expectChanges("rent w-4 v1")
	})
}

type replica struct {
	*replicas.Replica
	t       *testing.T
	ctx     context.Context // ends with the cause if a cluster fails
	cloud   *cloud
	beganAt time.Time
	stop    func()
}

func startReplica(t *testing.T, etcd *clientv3.Client, provider *cloud) *replica {
	limited, cancel := context.WithTimeout(t.Context(), patience)
	ctx, fail := context.WithCancelCause(limited)
	opened, err := replicas.New(replicas.Config{
		Etcd:       etcd,
		Lease:      time.Minute,
		Controller: func(p.RunID) (p.ControllerConfig, error) { return p.ControllerConfig{Backend: provider}, nil },
		OnEvent: func(event replicas.Event) {
			if event.Kind == replicas.Failed && event.Run != "" {
				fail(event.Err)
			}
		},
	})
	fixture.Must(t, err)
	ended := make(chan struct{})
	r := &replica{Replica: opened, t: t, ctx: ctx, cloud: provider, beganAt: time.Now()}
	r.stop = func() {
		cancel()
		<-ended
	}
	t.Cleanup(r.stop)
	go func() {
		defer close(ended)
		fail(opened.Run(ctx))
	}()
	return r
}

// grow adds to the count of the group "w", and returns the new shape.
func (r *replica) grow(machines int) (changed p.ClusterShape) {
	fixture.Must(r.t, r.Update(r.ctx, run, func(shape *p.ClusterShape) {
		shape.Group("w").Count += machines
		changed = *shape
	}))
	return changed
}

// awaitReady waits for a status of this replica. The fixture has one of the writer, whose clock may have been ahead.
func (r *replica) awaitReady(count int) {
	r.t.Helper()
	for {
		status, err := r.Status(r.ctx, run)
		fixture.Must(r.t, context.Cause(r.ctx))
		fixture.Must(r.t, err)
		isOwn := status.At.After(r.beganAt) && !status.At.After(time.Now())
		if isOwn && status.Cluster.Ready == count && status.Cluster.Billed == count {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func (r *replica) expectChanges(want ...string) {
	r.t.Helper()
	if got := r.cloud.noted(); !slices.Equal(got, want) {
		r.t.Errorf("the changes are %q, want %q", got, want)
	}
}

// patience limits a test in real time, in case it hangs.
const patience = 2 * time.Minute
