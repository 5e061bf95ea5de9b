// This file bounds what clients can make a server hold before it knows who they are.

package service

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxWaiting limits the connections that wait for their client. With TLS, each costs about 60 KB.
	maxWaiting = 1024
	// maxReceived limits the bytes that those connections have received in all. It is small, because
	// tiny headers take 25 times their size once they are parsed.
	maxReceived = 4 << 20
	// maxHeader leaves room for the cookies of a proxy with a login.
	maxHeader = 64 << 10
	// acceptBatch is how many connections are accepted before all other goroutines get their turn. Their
	// handshakes take a few milliseconds.
	acceptBatch = 8
	// maxQueued is how long a connection may have been in the kernel's queue. A machine gives up after 10 s, so with a
	// longer queue, all CPU time would go into handshakes with clients that have left, and no report would get through.
	maxQueued = 7 * time.Second
)

// Limit returns a server for handler whose memory is bounded even if clients stall, and the listener to
// pass to its Serve. For TLS, wrap that listener with [tls.NewListener]. You may set the server's timeouts
// and its ErrorLog. [Server] uses Limit for both of its ports.
//
// Every job can reach the port of the machines, and the server has to read a handshake and a header
// before it can refuse a request. A plain limit on connections would let stalled requests
// lock the machines out. So the server always accepts, and makes room among the connections that wait for
// their client:
//
//   - Above 1,024 connections, it closes idle keep-alive connections first. If none is idle, it closes the oldest
//     connection of the address with the most connections.
//   - If they have received more than 4 MiB in all, it closes the largest one from the address that has sent the most.
//
// A connection does not count while the handler works on a request without a body, or once it has begun to read
// the body. So neither a long poll nor an upload of any size is cut off. The handler must therefore refuse a wrong
// credential without delay, and before it reads. If it needs the body for that, it calls [ReadUnverified].
// A header may have 64 KiB.
//
// If the process is short of CPU time, new connections wait in the kernel's queue, so that they do not starve
// the controller or another port. On Linux, a connection that has waited there for 7 s is closed.
func Limit(l net.Listener, handler http.Handler) (*http.Server, net.Listener) {
	server := &http.Server{MaxHeaderBytes: maxHeader, Handler: limitedHandler{handler}, ConnContext: withConn, ConnState: noteIdle}
	return server, &limitedListener{Listener: l, waiting: make(map[*limitedConn]struct{}), hosts: make(map[string]load)}
}

// limitedListener keeps track of the connections that wait for their client.
type limitedListener struct {
	net.Listener
	accepts atomic.Uint64

	mu       sync.Mutex
	waiting  map[*limitedConn]struct{}
	hosts    map[string]load // the sums over waiting, by the address of the client
	received int             // the sum over waiting
	turns    uint64          // how often a connection has begun to wait
}

type load struct{ conns, received int }

type limitedConn struct {
	net.Conn
	listener *limitedListener
	host     string

	// Guarded by listener.mu.
	turn     uint64 // the lowest has waited longest
	received int    // bytes since it began to wait
	requests int    // that the handler has taken on; HTTP/2 may have several
	idle     bool   // its response is sent, and no further request has begun
	closed   bool
}

// Accept yields after each batch. Accepting is much cheaper than the handshake that follows, so a backlog of 1,000
// connections would otherwise become 1,000 runnable goroutines, and every step of the controller would queue behind
// them. Unlike a semaphore, yielding gives a stalled client nothing to hold, and costs nothing while a CPU is idle.
func (l *limitedListener) Accept() (net.Conn, error) {
	if l.accepts.Add(1)%acceptBatch == 0 {
		runtime.Gosched()
	}
	conn, err := l.Listener.Accept()
	for err == nil && queuedFor(conn) > maxQueued {
		_ = conn.Close() // nothing was written
		conn, err = l.Listener.Accept()
	}
	if err != nil {
		return nil, err
	}
	c := &limitedConn{Conn: conn, listener: l}
	if address, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		c.host = address.IP.String()
	}
	l.change(func() { l.add(c) })
	return c, nil
}

// change calls edit under the lock, and then closes connections until both limits hold again.
func (l *limitedListener) change(edit func()) {
	var evicted []*limitedConn
	l.mu.Lock()
	edit()
	for c := l.excess(); c != nil; c = l.excess() {
		c.closed = true
		l.remove(c)
		evicted = append(evicted, c)
	}
	l.mu.Unlock()
	for _, c := range evicted {
		_ = c.Conn.Close() // it fails only if the server has just closed it too
	}
}

// excess returns the connection to close next, or nil if both limits hold.
func (l *limitedListener) excess() (worst *limitedConn) {
	var compare func(a, b *limitedConn) int
	switch {
	case l.received > maxReceived:
		compare = func(a, b *limitedConn) int {
			return cmp.Or(l.hosts[a.host].received-l.hosts[b.host].received, a.received-b.received)
		}
	case len(l.waiting) > maxWaiting:
		compare = func(a, b *limitedConn) int {
			// When a reload ends, thousands of requests get their response at once. Their connections must not
			// push out those that still need one.
			switch {
			case a.idle == b.idle:
				return l.hosts[a.host].conns - l.hosts[b.host].conns
			case a.idle:
				return 1
			}
			return -1
		}
	default:
		return nil
	}
	for c := range l.waiting {
		if worst == nil || cmp.Or(compare(c, worst), cmp.Compare(worst.turn, c.turn)) > 0 {
			worst = c
		}
	}
	return worst
}

func (l *limitedListener) add(c *limitedConn) {
	l.turns++
	c.turn, c.received, c.idle = l.turns, 0, false
	l.waiting[c] = struct{}{}
	l.count(c.host, load{conns: 1})
}

func (l *limitedListener) remove(c *limitedConn) {
	if _, waits := l.waiting[c]; waits {
		delete(l.waiting, c)
		l.count(c.host, load{-1, -c.received})
	}
}

// count adds to the sums.
func (l *limitedListener) count(host string, more load) {
	l.received += more.received
	sum := load{l.hosts[host].conns + more.conns, l.hosts[host].received + more.received}
	if l.hosts[host] = sum; sum.conns == 0 {
		delete(l.hosts, host)
	}
}

func (c *limitedConn) Read(buffer []byte) (int, error) {
	n, err := c.Conn.Read(buffer)
	l := c.listener
	l.change(func() {
		if _, waits := l.waiting[c]; waits {
			c.received += n
			c.idle = c.idle && n == 0
			l.count(c.host, load{received: n})
		}
	})
	return n, err
}

func (c *limitedConn) Close() error {
	c.listener.change(func() {
		c.closed = true
		c.listener.remove(c)
	})
	return c.Conn.Close()
}

// CloseWrite lets net/http deliver a refusal to a client that is still sending.
func (c *limitedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// beginRequest takes the connection out of the waiting ones, until endRequest.
func (c *limitedConn) beginRequest() {
	c.listener.change(func() {
		c.requests++
		c.listener.remove(c)
	})
}

func (c *limitedConn) endRequest() {
	c.listener.change(func() {
		if c.requests--; c.requests == 0 && !c.closed {
			c.listener.add(c)
		}
	})
}

type connKey struct{}

func withConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, belowTLS(conn))
}

// noteIdle learns from net/http that a response is sent. When the handler returns, it may still be in a buffer.
func noteIdle(conn net.Conn, state http.ConnState) {
	if c, ok := belowTLS(conn).(*limitedConn); ok && state == http.StateIdle {
		// HTTP/2 also calls a connection idle that has only had its handshake.
		c.listener.change(func() { c.idle = c.received == 0 })
	}
}

func belowTLS(conn net.Conn) net.Conn {
	if secure, ok := conn.(*tls.Conn); ok {
		return secure.NetConn()
	}
	return conn
}
