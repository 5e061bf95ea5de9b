// This file makes one SSH connection, and carries the requests of its machine to the service.

package sshlink

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
)

const (
	dialTimeout = 5 * time.Second
	// loginTimeout is long, because the first login starts a session of systemd on a machine that is busy booting.
	loginTimeout = time.Minute
	pingDelay    = 5 * time.Second
	idleTimeout  = 3 * pingDelay
	// maxStreams limits the connections of one machine. The service's own limits go by address, and all links come from loopback.
	maxStreams = 16
)

// tunnel leads from the address far on a machine to the address near on this host.
type tunnel struct {
	secret    []byte
	far, near string
	log       func() *slog.Logger
}

// serve is a connector.
func (t tunnel) serve(ctx context.Context, key provisioning.ExternalKey, at *provisioning.SSHEndpoint, onUp func()) error {
	if at == nil {
		return errors.New("the provider names no address")
	}
	conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", at.String())
	if err != nil {
		return fmt.Errorf("%w; port %d may be blocked by a firewall of the provider or by the network of this host, or the machine runs no sshd", err, at.Port)
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	watchdog := time.AfterFunc(loginTimeout, cancel)
	defer watchdog.Stop()

	watched := &watchedConn{Conn: conn}
	client, err := t.logIn(watched, key, at)
	if err != nil {
		return err
	}
	port, err := t.takePort(client)
	if err != nil {
		return fmt.Errorf("%s does not forward %s: %w; sshd needs AllowTcpForwarding, and that port has to be free on the machine", at, t.far, err)
	}
	running.Go(func() {
		// The client closes only the listeners that it knows when the connection ends, and it may have learned of this one later.
		_ = client.Wait() // Accept reports the end
		port.Close()
	})
	watched.watchdog.Store(watchdog)
	running.Go(func() { ping(ctx, client) })
	onUp()
	for streams := make(chan struct{}, maxStreams); ; {
		far, err := port.Accept()
		if err != nil {
			return fmt.Errorf("the connection to %s has ended: %w", at, err)
		}
		select {
		case streams <- struct{}{}:
			running.Go(func() { t.carry(ctx, far); <-streams })
		default:
			far.Close()
		}
	}
}

func (t tunnel) logIn(conn net.Conn, key provisioning.ExternalKey, at *provisioning.SSHEndpoint) (*ssh.Client, error) {
	wantsKey := false
	transport, channels, requests, err := ssh.NewClientConn(conn, at.String(), &ssh.ClientConfig{
		User: user,
		Auth: []ssh.AuthMethod{ssh.PublicKeysCallback(func() ([]ssh.Signer, error) {
			wantsKey = true
			return []ssh.Signer{loginKey(t.secret, key)}, nil
		})},
		HostKeyCallback: ssh.InsecureIgnoreHostKey(), // rule 2
	})
	switch {
	case err == nil:
		return ssh.NewClient(transport, channels, requests), nil
	case wantsKey:
		return nil, fmt.Errorf("%s refuses the user %s: %w; the user data has to have run, and sshd has to admit that user", at, user, err)
	}
	return nil, fmt.Errorf("%s does not answer as an SSH server: %w; port %d may be blocked, or the machine hangs", at, err, at.Port)
}

// takePort ends the last login, and listens in its place.
func (t tunnel) takePort(client *ssh.Client) (net.Listener, error) {
	session, err := client.NewSession()
	if err == nil {
		err = session.Run("") // sshd runs endLastLogin instead
		session.Close()
	}
	port, listenErr := client.Listen("tcp", t.far)
	if listenErr != nil && err != nil { // otherwise the port was free anyway
		return nil, fmt.Errorf("%w, and the last login cannot be ended: %w", listenErr, err)
	}
	return port, listenErr
}

// ping makes the machine send something, and keeps the entry of a NAT alive.
func ping(ctx context.Context, client *ssh.Client) {
	for ; ctx.Err() == nil; pause(ctx, pingDelay) {
		if _, _, err := client.SendRequest("keepalive@openssh.com", true, nil); err != nil {
			return // serve sees the same error
		}
	}
}

// watchedConn puts its watchdog off whenever something arrives. A time limit for each ping would cut a link that works,
// because on a slow line a ping waits behind megabytes of files.
type watchedConn struct {
	net.Conn
	watchdog atomic.Pointer[time.Timer] // nil during the login
}

func (c *watchedConn) Read(buffer []byte) (int, error) {
	n, err := c.Conn.Read(buffer)
	if watchdog := c.watchdog.Load(); watchdog != nil && n > 0 {
		watchdog.Reset(idleTimeout)
	}
	return n, err
}

// carry goes through the real port of the service, whose time limits need deadlines. A channel of SSH has none.
func (t tunnel) carry(ctx context.Context, far net.Conn) {
	defer far.Close()
	near, err := new(net.Dialer).DialContext(ctx, "tcp", t.near)
	if err != nil {
		if ctx.Err() == nil {
			t.log().Warn("an SSH link cannot reach the service on this host", "error", err)
		}
		return
	}
	defer near.Close()
	defer context.AfterFunc(ctx, func() { near.Close() })()
	// After an error of either copy, both ends see a connection that is cut.
	go func() {
		_, _ = io.Copy(near, far)
		near.Close()
	}()
	_, _ = io.Copy(far, near)
}
