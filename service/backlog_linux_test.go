//go:build linux && !386

package service

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLimitSkipsAConnectionWhoseClientIsAboutToGiveUp(t *testing.T) {
	t.Parallel()
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer inner.Close()
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", inner.Addr().String())
		require.NoError(t, err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	stale := dial()
	time.Sleep(maxQueued + 100*time.Millisecond) // the kernel's clock cannot be faked
	fresh := dial()

	_, l := Limit(inner, nil)
	accepted, err := l.Accept()
	require.NoError(t, err)
	defer accepted.Close()
	require.Equal(t, fresh.LocalAddr().String(), accepted.RemoteAddr().String())
	_, err = stale.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)
}
