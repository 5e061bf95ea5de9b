package service_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/service"
)

// pipes is a listener without a network, so that a test has no limit on files and knows when the server rests.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error { p.once.Do(func() { close(p.closed) }); return nil }
func (*pipes) Addr() net.Addr { return &net.TCPAddr{} }

type pipeFrom struct {
	net.Conn
	host string
}

func (c pipeFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.host)} }

// send connects from a host, and returns once the server has read the text or has hung up.
func (p *pipes) send(host, text string) net.Conn {
	client, server := net.Pipe()
	p.conns <- pipeFrom{server, host}
	io.WriteString(client, text) // finish shows whether it has arrived
	synctest.Wait()
	return client
}

// finish sends the rest of a request, and returns the status of the answer, or 0 if the server has hung up.
func finish(conn net.Conn, rest string) int {
	if rest != "" {
		io.WriteString(conn, rest) // the read fails too
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0
	}
	return response.StatusCode
}

// serveLimited reads each body, as a webhook does. The path /poll then waits until release is closed. The path
// /upload stands for a route that knows its client, and streams the body.
func serveLimited(t *testing.T, release <-chan struct{}) *pipes {
	p := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
	server, l := service.Limit(p, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/upload" {
			if n, err := io.Copy(io.Discard, r.Body); err != nil || n != r.ContentLength {
				w.WriteHeader(http.StatusBadRequest)
			}
		} else if _, err := service.ReadUnverified(w, r, 1<<20); err != nil {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		} else if r.URL.Path == "/poll" {
			<-release
		}
	}))
	go server.Serve(l)
	t.Cleanup(func() {
		assert.NoError(t, server.Close())
		time.Sleep(time.Second) // net/http lingers over a connection whose request it has not read to the end
	})
	return p
}

// post returns a request that lacks the last byte of its body.
func post(path string, size int) string {
	return fmt.Sprintf("POST %s HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", path, size, strings.Repeat("x", size-1))
}

const machine, job = "192.0.2.1", "192.0.2.2"

func TestLimitClosesTheOldestConnectionsOfTheHostThatHasMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		p := serveLimited(t, release)
		slow, poll := p.send(machine, post("/", 10)), p.send(job, post("/poll", 10)+"x")
		var stalled []net.Conn
		for range 1100 {
			stalled = append(stalled, p.send(job, post("/", 10)))
		}
		assert.Equal(t, 200, finish(slow, "x"), "another host has stalled")
		for i, conn := range stalled {
			require.Equal(t, i >= 1100-1023, finish(conn, "x") == 200, "connection %d", i)
		}
		close(release)
		assert.Equal(t, 200, finish(poll, ""), "it has waited for the handler, and not for its client")
	})
}

// A reload holds the reports of a whole fleet, and then answers them at once.
func TestLimitClosesIdleConnectionsFirst(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		p := serveLimited(t, release)
		first, second := p.send(machine, post("/", 10)), p.send(machine, post("/", 1)+"x")
		require.Equal(t, 200, finish(second, ""))
		_, err := io.WriteString(second, post("/", 10))
		require.NoError(t, err)
		var held []net.Conn
		var answered atomic.Int64
		for range 2000 {
			conn := p.send(machine, post("/poll", 1)+"x")
			held = append(held, conn)
			go func() {
				if finish(conn, "") == 200 {
					answered.Add(1)
				}
			}()
		}
		for range held {
			release <- struct{}{}
			synctest.Wait() // unlike a socket, a pipe has no buffer for the response
		}
		assert.EqualValues(t, len(held), answered.Load())
		assert.Equal(t, 200, finish(first, "x"), "it is the oldest, but its request is under way")
		assert.Equal(t, 200, finish(second, "x"), "it was idle, but has begun another request")
		assert.Zero(t, finish(held[0], post("/", 1)+"x"), "it has made room")
	})
}

func TestLimitClosesTheConnectionsThatHaveSentMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := serveLimited(t, nil)
		report, event := p.send(job, post("/", 4000)), p.send(machine, post("/", 1_040_000))
		var large []net.Conn
		for range 20 {
			large = append(large, p.send(job, post("/", 1_000_000)))
		}
		assert.Equal(t, 200, finish(report, "x"))
		assert.Equal(t, 200, finish(event, "x"), "it is the largest, but another host has sent more")
		served := 0
		for _, conn := range large {
			if finish(conn, "x") == 200 {
				served++
			}
		}
		assert.Equal(t, 3, served, "those that fit into 4 MiB beside the event")
	})
}

// The output of a job may be larger than all that strangers may send, and a whole fleet may finish at once.
func TestLimitCutsNoUploadOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := serveLimited(t, nil)
		uploads := []net.Conn{p.send(job, post("/upload", 20<<20))}
		for range 1100 {
			uploads = append(uploads, p.send(job, post("/upload", 10_000)))
		}
		var stalled []net.Conn
		for range 5 {
			stalled = append(stalled, p.send(job, post("/", 1_000_000)))
		}
		assert.Zero(t, finish(stalled[0], "x"), "a stranger at the same address is still cut off")
		for i, conn := range uploads {
			require.Equal(t, 200, finish(conn, "x"), "upload %d", i)
		}
	})
}

func TestLimitHoldsAgainAfterAnUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := serveLimited(t, nil)
		conn := p.send(job, post("/upload", 5<<20))
		require.Equal(t, 200, finish(conn, "x"))
		_, err := io.WriteString(conn, post("/", 1_040_000))
		require.NoError(t, err)
		for range 4 {
			p.send(job, post("/", 1_000_000))
		}
		assert.Zero(t, finish(conn, "x"))
	})
}

func TestReadUnverifiedHasItsLimitOnAnyServer(t *testing.T) {
	read := func(body string) ([]byte, error) {
		return service.ReadUnverified(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body)), 4)
	}
	body, err := read("four")
	require.NoError(t, err)
	assert.Equal(t, "four", string(body))
	_, err = read("five!")
	assert.ErrorAs(t, err, new(*http.MaxBytesError))
}

// A proxy sends all requests through a few connections.
func TestLimitForgetsTheBytesOfARequestThatIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := serveLimited(t, nil).send(job, post("/", 1))
		require.Equal(t, 200, finish(conn, "x"))
		for range 20 {
			require.Equal(t, 200, finish(conn, post("/", 1_000_000)+"x"))
		}
	})
}

// sentAlready is a connection whose request has arrived while it was in the kernel's queue.
type sentAlready struct {
	net.Conn
	request io.Reader
}

func (c sentAlready) Read(buffer []byte) (int, error) { return c.request.Read(buffer) }
func (sentAlready) Write(answer []byte) (int, error)  { return len(answer), nil }

// Each accepted connection is a goroutine that the controller has to queue behind.
func TestABacklogStaysWithTheListener(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // the collector parks goroutines
	const backlog = 1000
	synctest.Test(t, func(t *testing.T) {
		p := &pipes{conns: make(chan net.Conn, backlog), closed: make(chan struct{})}
		for range backlog {
			conn, _ := net.Pipe()
			p.conns <- sentAlready{conn, strings.NewReader(post("/", 1) + "x")}
		}
		var served, queued atomic.Int64
		server, l := service.Limit(p, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			queued.Add(int64(backlog-len(p.conns)) - served.Add(1))
		}))
		go server.Serve(l)
		synctest.Wait()
		assert.EqualValues(t, backlog, served.Load())
		assert.Less(t, queued.Load()/backlog, int64(30), "the mean number of connections that wait for the CPU")
		assert.NoError(t, server.Close())
	})
}
