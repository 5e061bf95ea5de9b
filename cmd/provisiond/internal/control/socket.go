// This file opens the socket in the state directory.

package control

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
)

// Listen makes the socket for commands. It has no password, so only its owner may open it.
func Listen(dir string) (net.Listener, error) {
	path := filepath.Join(dir, statedir.Socket)
	if conn, err := Dial(context.Background(), dir); err == nil {
		return nil, errors.Join(fmt.Errorf("another process serves %s; give each process a state directory of its own", path), conn.Close())
	}
	// Any user who can enter the directory could connect in the moment before the socket gets its mode.
	if err := errors.Join(os.Chmod(dir, 0o700), os.RemoveAll(path)); err != nil {
		return nil, err
	}
	var l net.Listener
	err := withSocketPath(dir, func(short string) (err error) {
		if l, err = net.Listen("unix", short); err == nil {
			l.(*net.UnixListener).SetUnlinkOnClose(false) // short may mean another file by then
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// Dial connects to the socket in a state directory.
func Dial(ctx context.Context, dir string) (conn net.Conn, err error) {
	err = withSocketPath(dir, func(short string) (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "unix", short)
		return err
	})
	return conn, err
}

// withSocketPath calls use with a path of the socket. Such a path may have only about 100 bytes, so a deep
// directory is reached through its file descriptor, which works on Linux.
func withSocketPath(dir string, use func(path string) error) error {
	if path := filepath.Join(dir, statedir.Socket); len(path) < 100 {
		return use(path)
	}
	open, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer open.Close()
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", open.Fd(), statedir.Socket))
}
