// This file connects a provider to its test server, and to nothing else.

package providertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"time"
)

// Loopback returns an HTTP client that connects only to loopback addresses. It resolves no
// names and uses no proxy.
func Loopback() *http.Client {
	return &http.Client{Transport: &http.Transport{
		IdleConnTimeout: time.Minute,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			if to, err := netip.ParseAddrPort(address); err != nil || !to.Addr().IsLoopback() {
				return nil, &net.OpError{Op: "dial", Net: network, Err: fmt.Errorf("providertest: %s is not a loopback address", address)}
			}
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}}
}

// Wire is an [http.RoundTripper] that passes requests to a handler, one at a time, and
// takes about 100 ms for each. It opens no connection, so it works in the virtual time of
// [testing/synctest].
type Wire struct {
	Handler http.Handler

	mu              sync.Mutex
	jitter          rand.PCG
	served, refused int
}

// RoundTrip implements [http.RoundTripper].
func (w *Wire) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	if r.Body == nil {
		r.Body = http.NoBody
	}
	defer r.Body.Close()
	if err := w.travel(r.Context()); err != nil {
		return nil, err
	}
	answer := w.serve(r)
	if err := w.travel(r.Context()); err != nil {
		return nil, err
	}
	return answer, nil
}

func (w *Wire) serve(r *http.Request) *http.Response {
	w.mu.Lock()
	defer w.mu.Unlock()
	recorder := httptest.NewRecorder()
	w.Handler.ServeHTTP(recorder, r)
	if recorder.Code == http.StatusTooManyRequests || recorder.Code == http.StatusServiceUnavailable {
		w.refused++
	} else {
		w.served++
	}
	answer := recorder.Result()
	answer.Request = r
	return answer
}

// travel takes the time of one direction.
func (w *Wire) travel(ctx context.Context) error {
	w.mu.Lock()
	delay := 25*time.Millisecond + time.Duration(w.jitter.Uint64()%uint64(50*time.Millisecond))
	w.mu.Unlock()
	return sleep(ctx, delay)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// Requests returns how many requests were served so far, and how many were refused with
// the status 429 or 503.
func (w *Wire) Requests() (served, refused int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.served, w.refused
}
