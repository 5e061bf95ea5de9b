package pgstore

import (
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// wire is the network in front of a port.
type wire struct {
	port string
	to   atomic.Pointer[string] // the port for new connections

	cut        sync.RWMutex // while it is locked, both sides see silence; afterwards all arrives late
	held       atomic.Int32 // packets that had to wait
	requests   atomic.Int32 // packets of clients
	loseAnswer atomic.Bool  // the next packet of the server ends its connection
}

func newWire(t testing.TB, to string) *wire {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	w := &wire{port: strconv.Itoa(listener.Addr().(*net.TCPAddr).Port)}
	w.to.Store(&to)
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", "127.0.0.1:"+*w.to.Load())
			if err != nil {
				client.Close()
				continue
			}
			go w.pass(server, client, func() bool { w.requests.Add(1); return true })
			go w.pass(client, server, func() bool { return !w.loseAnswer.Swap(false) })
		}
	}()
	return w
}

func (w *wire) pass(to, from net.Conn, arrives func() bool) {
	defer to.Close()
	for buffer := make([]byte, 64<<10); ; {
		n, err := from.Read(buffer)
		if !w.cut.TryRLock() {
			w.held.Add(1)
			w.cut.RLock()
		}
		w.cut.RUnlock()
		if err != nil || !arrives() {
			return
		}
		to.Write(buffer[:n]) // after an error, the other direction ends the connection
	}
}
