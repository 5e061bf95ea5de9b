// This file runs the processes of an operator.

package kubetest

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"
	"sigs.k8s.io/controller-runtime/pkg/manager"
)

// ErrUnreachable is the error of each request of a replica that is cut off.
var ErrUnreachable = errors.New("kubetest: the API server cannot be reached")

// A Replica is one process of an operator.
type Replica struct {
	server    *Server
	runnables []manager.Runnable
	end       context.CancelFunc
	running   sync.WaitGroup
	isCutOff  atomic.Bool
}

// Start starts a replica, which stops with the test at the latest. setUp gets its manager, and does what the operator's main
// function does between NewManager and Start.
//
// That manager runs controllers that watch typed objects, and it has the clients, the scheme and the recorder of
// GetEventRecorder. It holds no election, so the lease of the store decides which replica leads. Its methods for webhooks,
// indexes and the REST configuration panic.
func (s *Server) Start(setUp func(manager.Manager) error) *Replica {
	s.t.Helper()
	r := &Replica{server: s}
	if err := setUp(&fakeManager{replica: r, client: r.newClient()}); err != nil {
		s.t.Fatal(err)
	}

	ctx, end := context.WithCancel(s.t.Context())
	r.end = end
	for _, runnable := range r.runnables {
		r.running.Go(func() {
			if err := runnable.Start(ctx); err != nil && ctx.Err() == nil {
				s.t.Errorf("kubetest: a replica has failed: %v", err)
			}
		})
	}
	s.t.Cleanup(r.Stop)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replicas = append(s.replicas, r)
	return r
}

// Stop ends the replica as SIGTERM does, so a standby takes over at once. It returns once the replica has ended.
func (r *Replica) Stop() {
	r.end()
	r.running.Wait()
	s := r.server
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replicas = slices.DeleteFunc(s.replicas, func(other *Replica) bool { return other == r })
}

// Kill ends the replica as a crash does: it writes nothing more, and a standby has to wait for the end of its lease.
func (r *Replica) Kill() {
	r.SetCutOff(true)
	r.Stop()
}

// SetCutOff makes all requests of the replica fail with [ErrUnreachable], or lets them through again. Its cache and its watches
// keep working, and it still reaches the provider.
func (r *Replica) SetCutOff(isCutOff bool) { r.isCutOff.Store(isCutOff) }

// fleets is what package kube adds to a manager.
type fleets interface {
	http.Handler
	IsLeader() bool
	ServesMachines() bool
}

// IsLeader reports whether the replica looks after the clusters of some kind.
func (r *Replica) IsLeader() bool { return len(r.leading()) > 0 }

// leading returns the Fleets of the replica that lead.
func (r *Replica) leading() (all []fleets) {
	for _, runnable := range r.runnables {
		f, isFleets := runnable.(fleets)
		if isFleets && f.IsLeader() {
			all = append(all, f)
		}
	}
	return all
}

// request makes a request unless it could not reach a real server.
func (r *Replica) request(ctx context.Context, send func() error) error {
	switch {
	case r.isCutOff.Load():
		return ErrUnreachable
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return send()
}

func (r *Replica) write(ctx context.Context, send func() error) error {
	return r.request(ctx, func() error {
		r.server.writes.Add(1)
		return send()
	})
}

// newClient returns the client of the manager. Its reads stand for those from the cache, so they do not fail.
func (r *Replica) newClient() client.Client {
	return interceptor.NewClient(r.server.WithWatch, interceptor.Funcs{
		Create: func(ctx context.Context, c client.WithWatch, o client.Object, options ...client.CreateOption) error {
			return r.write(ctx, func() error { return c.Create(ctx, o, options...) })
		},
		Update: func(ctx context.Context, c client.WithWatch, o client.Object, options ...client.UpdateOption) error {
			return r.write(ctx, func() error { return c.Update(ctx, o, options...) })
		},
		Patch: func(ctx context.Context, c client.WithWatch, o client.Object, patch client.Patch, options ...client.PatchOption) error {
			return r.write(ctx, func() error { return c.Patch(ctx, o, patch, options...) })
		},
		Delete: func(ctx context.Context, c client.WithWatch, o client.Object, options ...client.DeleteOption) error {
			return r.write(ctx, func() error { return c.Delete(ctx, o, options...) })
		},
		SubResourceUpdate: func(ctx context.Context, c client.Client, name string, o client.Object, options ...client.SubResourceUpdateOption) error {
			return r.write(ctx, func() error { return c.SubResource(name).Update(ctx, o, options...) })
		},
		SubResourcePatch: func(ctx context.Context, c client.Client, name string, o client.Object, patch client.Patch, options ...client.SubResourcePatchOption) error {
			return r.write(ctx, func() error { return c.SubResource(name).Patch(ctx, o, patch, options...) })
		},
	})
}

// newReader returns the reader that bypasses the cache.
func (r *Replica) newReader() client.Reader {
	return interceptor.NewClient(r.server.WithWatch, interceptor.Funcs{
		Get: func(ctx context.Context, c client.WithWatch, key client.ObjectKey, o client.Object, options ...client.GetOption) error {
			return r.request(ctx, func() error { return c.Get(ctx, key, o, options...) })
		},
		List: func(ctx context.Context, c client.WithWatch, list client.ObjectList, options ...client.ListOption) error {
			return r.request(ctx, func() error { return c.List(ctx, list, options...) })
		},
	})
}
