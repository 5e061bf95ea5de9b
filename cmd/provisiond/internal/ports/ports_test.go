package ports

import (
	"net"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// watchedListener tells when it is served, and whether the end of the service was announced before its own.
type watchedListener struct {
	net.Listener
	ports      *Ports
	accepts    chan struct{}
	closedLate atomic.Bool
}

func (l *watchedListener) Accept() (net.Conn, error) {
	l.accepts <- struct{}{}
	return l.Listener.Accept()
}

func (l *watchedListener) Close() error {
	select {
	case <-l.ports.Closed:
		l.closedLate.Store(true)
	default:
	}
	return l.Listener.Close()
}

// A teardown goes on with the machine of an interrupted tryout, for which it opens the same port.
func TestThePortIsFreeWhenACommandHearsOfTheEnd(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := &Ports{Failed: make(chan error, 1), Closed: make(chan struct{})}
	home := &watchedListener{Listener: inner, ports: p, accepts: make(chan struct{}, 100)}
	p.servers = append(p.servers, p.serve(home, nil, http.NotFoundHandler()))
	<-home.accepts
	p.Close(nil)
	assert.ErrorIs(t, <-p.Failed, http.ErrServerClosed)
	assert.False(t, home.closedLate.Load())
}
