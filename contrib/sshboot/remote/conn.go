// Package remote runs commands on machines over SSH.
package remote

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
)

// Defaults of a [Config].
const (
	DefaultConnectTimeout = 10 * time.Second
	DefaultKeepAlive      = 5 * time.Second
)

// Config configures a connection. Zero durations mean the defaults.
type Config struct {
	Key ssh.Signer // the key of the login
	// ConnectTimeout bounds dialing and the handshake together. Default 10 s.
	ConnectTimeout time.Duration
	// KeepAlive is the interval between keep-alive requests. If a machine has
	// not answered by the next one, the connection is cut. Default 5 s.
	KeepAlive time.Duration
	// Dialer opens the TCP connections. Nil means a direct connection.
	Dialer Dialer
}

// Target is the machine of one attempt.
type Target struct {
	Endpoint provisioning.SSHEndpoint
	User     string
	// HostKeys are the accepted host keys. At least one is required.
	HostKeys []ssh.PublicKey
	// KeyFor returns the key of the login for a machine that has shown HostKeys[i].
	// Nil means the Key of the Config.
	KeyFor func(i int) ssh.Signer
}

// Errors of [Dial].
var (
	// ErrHostKey: the machine has another host key than expected, so it is not
	// the rented machine.
	ErrHostKey = errors.New("remote: another machine answers at this address")
	// ErrLogin: the machine refuses the login.
	ErrLogin = errors.New("remote: the machine refuses the login")
)

// Conn is a connection to a machine. Its methods are safe for concurrent use.
type Conn struct {
	client  *ssh.Client
	scripts chan struct{} // semaphore of Script
	closed  chan struct{}
	close   sync.Once
	running sync.WaitGroup
}

// Dial connects to a machine. It sends nothing to a machine with another host
// key.
func Dial(ctx context.Context, config Config, target Target) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(config.ConnectTimeout, DefaultConnectTimeout))
	defer cancel()
	if len(target.HostKeys) == 0 {
		return nil, fmt.Errorf("%w: its key is not known", ErrHostKey)
	}
	address := target.Endpoint.String()
	conn, err := config.dial(ctx, address)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	wrongKey, shown := false, 0
	var algorithms []string // makes a server with several keys show an expected one
	for _, key := range target.HostKeys {
		algorithms = append(algorithms, algorithmsOf(key.Type())...)
	}
	transport, channels, requests, err := ssh.NewClientConn(conn, address, &ssh.ClientConfig{
		User: target.User,
		Auth: []ssh.AuthMethod{ssh.PublicKeysCallback(func() ([]ssh.Signer, error) {
			if target.KeyFor != nil {
				return []ssh.Signer{target.KeyFor(shown)}, nil
			}
			return []ssh.Signer{config.Key}, nil
		})},
		HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			shown = slices.IndexFunc(target.HostKeys, func(known ssh.PublicKey) bool {
				return bytes.Equal(key.Marshal(), known.Marshal())
			})
			if wrongKey = shown < 0; wrongKey {
				return fmt.Errorf("%w: its key is %s, not %s", ErrHostKey, ssh.FingerprintSHA256(key), ssh.FingerprintSHA256(target.HostKeys[0]))
			}
			return nil
		},
		HostKeyAlgorithms: slices.Compact(algorithms),
	})
	inTime := stop()
	switch {
	case err == nil && inTime:
	case err == nil:
		return nil, errors.Join(ctx.Err(), transport.Close())
	case wrongKey:
		conn.Close()
		return nil, fmt.Errorf("%w (%v)", ErrHostKey, err)
	case !inTime:
		return nil, fmt.Errorf("remote: no SSH from %s in time: %w", address, ctx.Err())
	case strings.Contains(err.Error(), "unable to authenticate"): // x/crypto/ssh has no error type for it
		conn.Close()
		return nil, fmt.Errorf("%w: %w", ErrLogin, err)
	default:
		conn.Close()
		return nil, err
	}
	c := &Conn{client: ssh.NewClient(transport, channels, requests), scripts: make(chan struct{}, maxScripts), closed: make(chan struct{})}
	c.running.Go(func() { c.keepAlive(cmp.Or(config.KeepAlive, DefaultKeepAlive)) })
	return c, nil
}

// algorithmsOf returns the signature algorithms of a key type.
func algorithmsOf(keyType string) []string {
	if keyType == ssh.KeyAlgoRSA {
		return []string{ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256}
	}
	return []string{keyType}
}

// Close closes the connection, which ends its commands, and waits for its
// goroutines.
func (c *Conn) Close() {
	c.cut()
	c.running.Wait()
}

func (c *Conn) cut() {
	c.close.Do(func() { close(c.closed) })
	c.client.Close() // fails if the connection has ended already
}

// keepAlive cuts the connection if the machine does not answer.
func (c *Conn) keepAlive(every time.Duration) {
	gone := make(chan struct{})
	c.running.Go(func() { c.client.Wait(); close(gone) })
	defer c.cut()
	answered := make(chan error, 1)
	answered <- nil
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-gone:
			return
		case <-c.closed:
			return
		}
		select {
		case err := <-answered:
			if err != nil {
				return
			}
			c.running.Go(func() {
				_, _, err := c.client.SendRequest("keepalive@openssh.com", true, nil) // a refusal is an answer too
				answered <- err
			})
		default:
			return // the previous request is unanswered
		}
	}
}

// ExitError is returned for a command that ended with a status other than 0.
type ExitError struct {
	Status int
	Stderr string // the end of its output
}

// Error returns the status and the output to stderr.
func (e *ExitError) Error() string {
	if e.Stderr == "" {
		return fmt.Sprintf("exit status %d", e.Status)
	}
	return fmt.Sprintf("exit status %d: %s", e.Status, e.Stderr)
}

// lines runs a command and calls stdout and stderr for each line that it
// prints. If stderr is nil, the end of that output is in the [*ExitError].
func (c *Conn) lines(ctx context.Context, command string, stdin io.Reader, stdout, stderr func(string)) error {
	out := lineWriter{line: stdout}
	if stderr != nil {
		return c.stream(ctx, command, stdin, &out, &lineWriter{line: stderr})
	}
	var errs tail
	err := c.stream(ctx, command, stdin, &out, &errs)
	if exit, ok := errors.AsType[*ExitError](err); ok {
		exit.Stderr = errs.String()
	}
	return err
}

// stream runs a command. It returns when the command has ended, the connection
// is cut or ctx is done, even if stdin has not ended.
func (c *Conn) stream(ctx context.Context, command string, stdin io.Reader, stdout, stderr io.Writer) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	c.running.Go(func() { ended <- c.session(ctx, command, stdin, stdout, stderr) })
	select {
	case err := <-ended:
		return err
	case <-ctx.Done(): // do not wait for a hanging machine; its session ends with the connection
		return ctx.Err()
	}
}

func (c *Conn) session(ctx context.Context, command string, stdin io.Reader, stdout, stderr io.Writer) error {
	session, err := c.client.NewSession()
	if err != nil {
		return err
	}
	defer session.Close()
	defer context.AfterFunc(ctx, func() { session.Close() })()
	session.Stdout, session.Stderr = stdout, stderr
	// Do not use session.Stdin: Wait would wait for its end.
	pipe, err := session.StdinPipe()
	if err != nil {
		return err
	}
	if err = session.Start(command); err != nil {
		return err
	}
	go func() { // not before the command has started: OpenSSH drops earlier input
		io.Copy(pipe, stdin) // an error shows in the session
		pipe.Close()
	}()
	err = session.Wait()
	if exit, ok := errors.AsType[*ssh.ExitError](err); ok {
		return &ExitError{Status: exit.ExitStatus()}
	}
	return err
}

// Probe returns nil if an SSH server answers at an endpoint, or else why none does. The port may be
// open long before, for example that of a virtual machine that boots. Probe uses only the Dialer and
// the ConnectTimeout of config.
func Probe(ctx context.Context, config Config, endpoint provisioning.SSHEndpoint) error {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(config.ConnectTimeout, DefaultConnectTimeout))
	defer cancel()
	conn, err := config.dial(ctx, endpoint.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	const longest = 255 // RFC 4253, 4.2
	line, err := bufio.NewReaderSize(conn, longest).ReadSlice('\n')
	if err != nil {
		return fmt.Errorf("remote: no SSH from %s: %w", endpoint, cmp.Or(ctx.Err(), err))
	}
	if !strings.HasPrefix(string(line), "SSH-2.0-") {
		return fmt.Errorf("remote: no SSH from %s: it says %q", endpoint, line)
	}
	return nil
}
