// This file decides when a request is no longer that of a stranger, so that the limits let go of it.

package service

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
)

// ReadUnverified returns the body of a request whose sender is not known yet, such as a webhook whose signature
// covers the body. After more than limit bytes, the error is an [*http.MaxBytesError].
//
// A limit for each request is not enough, because a thousand strangers could each stall before their last byte.
// So on a server of [Limit], the request counts as waiting until the whole body has arrived, and may be closed to
// make room. All waiting requests share 4 MiB, so keep limit well below that.
func ReadUnverified(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	if a, ok := r.Context().Value(admissionKey{}).(*admission); ok {
		a.awaitsEnd.Store(true)
	}
	return io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
}

// admission is the state of one request. It is in the request's context, because a middleware may wrap the body.
type admission struct {
	admit     func()      // takes the connection out of the waiting ones; only the first call counts
	awaitsEnd atomic.Bool // the handler reads the body without knowing the sender
}

type admissionKey struct{}

// limitedHandler notices when the next handler takes a request on.
type limitedHandler struct{ next http.Handler }

func (h limitedHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c, ok := r.Context().Value(connKey{}).(*limitedConn)
	if !ok {
		http.Error(w, "service: the server was not started with the listener that belongs to it", http.StatusInternalServerError)
		return
	}
	a := &admission{admit: sync.OnceFunc(c.beginRequest)}
	defer func() {
		a.admit() // so that each end has its begin
		c.endRequest()
	}()
	if r.ContentLength == 0 {
		a.admit()
	}
	watched := r.WithContext(context.WithValue(r.Context(), admissionKey{}, a)) // a copy: net/http looks at the type of its own Body afterwards
	watched.Body = watchedBody{r.Body, a}
	h.next.ServeHTTP(w, watched)
}

// watchedBody admits its request at the first read, or at its end if the sender is unverified.
type watchedBody struct {
	io.ReadCloser
	*admission
}

func (b watchedBody) Read(buffer []byte) (int, error) {
	if !b.awaitsEnd.Load() {
		b.admit()
	}
	n, err := b.ReadCloser.Read(buffer)
	if err == io.EOF {
		b.admit()
	}
	return n, err
}
