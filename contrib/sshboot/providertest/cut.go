// This file makes sure that a fault meets a create whose client has gone.

package providertest

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/fakebackend/faulty"
)

// arrivalTimeout is for a create that neither returns nor sends a request. It is well below the time that
// fakebackend.Check gives a cancelled call.
const arrivalTimeout = time.Second

// cutOnArrival puts off the first cancellation of a create until its request has reached the fault. The cases cancel
// their creates within 20 ms, and on a busy computer none of the requests may get that far in time.
type cutOnArrival struct {
	sshboot.Provider
	hasCut  atomic.Bool
	arrived chan struct{} // unbuffered; a request offers a value while it is at the fault
}

func (c *cutOnArrival) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if ctx.Err() != nil || c.hasCut.Load() {
		return c.Provider.CreateLease(ctx, req)
	}
	call, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() {
		defer cancel()
		c.hasCut.Store(true)
		select {
		case <-c.arrived:
		case <-call.Done():
		case <-time.After(arrivalTimeout):
		}
	})
	defer stop()
	return c.Provider.CreateLease(call, req)
}

// watch ends the context of the request together with that of its create. A busy server would notice the closed
// connection only later.
func (c *cutOnArrival) watch(fault faulty.Fault) faulty.Fault {
	return func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		go func() {
			select {
			case c.arrived <- struct{}{}:
				cancel()
			case <-ctx.Done():
			}
		}()
		fault(w, r.WithContext(ctx), server)
	}
}
