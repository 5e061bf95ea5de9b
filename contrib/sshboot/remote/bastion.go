// This file reaches machines that have no route from this computer.

package remote

import (
	"context"
	"fmt"
	"net"
)

// Dialer opens TCP connections. A [net.Dialer], a [Bastion] and the dialers of most
// proxies are Dialers.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

func (c Config) dial(ctx context.Context, address string) (net.Conn, error) {
	if c.Dialer == nil {
		c.Dialer = new(net.Dialer)
	}
	return c.Dialer.DialContext(ctx, "tcp", address)
}

// Bastion is a [Dialer] that connects through an SSH server, like ssh -J. All its
// connections share one login, which is renewed after it has ended. Its methods are safe
// for concurrent use.
type Bastion struct {
	config Config
	target Target
	login  chan *Conn // holds the login or nil, except while a call replaces it
}

// NewBastion returns a Bastion for a server. It logs in when it is first used.
func NewBastion(config Config, target Target) *Bastion {
	b := &Bastion{config: config, target: target, login: make(chan *Conn, 1)}
	b.login <- nil
	return b
}

// DialContext opens a connection from the server to an address.
func (b *Bastion) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	login, err := b.connect(ctx)
	if err != nil { // not wrapped, because ErrHostKey and ErrLogin would blame the machine
		return nil, fmt.Errorf("remote: cannot log in to the bastion %s: %v", b.target.Endpoint, err)
	}
	conn, err := login.client.DialContext(ctx, network, address)
	if err != nil {
		return nil, fmt.Errorf("remote: the bastion %s cannot reach %s: %w", b.target.Endpoint, address, err)
	}
	return conn, nil
}

func (b *Bastion) connect(ctx context.Context) (login *Conn, err error) {
	select {
	case login = <-b.login:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { b.login <- login }()
	if login != nil {
		select {
		case <-login.closed:
			login.Close()
		default:
			return login, nil
		}
	}
	return Dial(ctx, b.config, b.target)
}

// Close ends the login and the connections through it. A later dial logs in again.
func (b *Bastion) Close() {
	if login := <-b.login; login != nil {
		login.Close()
	}
	b.login <- nil
}
