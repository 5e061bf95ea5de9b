package remote

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
)

// An open port does not mean that the machine answers.
func TestAnswers(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	lines := make(chan string, 1)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(conn, <-lines)
			conn.Close()
		}
	}()
	endpoint := provisioning.SSHEndpoint{Host: "127.0.0.1", Port: uint16(listener.Addr().(*net.TCPAddr).Port)}
	for line, answers := range map[string]bool{
		"":                           false,
		"SSH-2.0-cut":                false,
		"220 mail\r\n":               false,
		"SSH-1.5-old\r\n":            false,
		strings.Repeat("x", 300):     false,
		"SSH-2.0-OpenSSH_9.9 p1\r\n": true,
	} {
		lines <- line
		require.Equal(t, answers, Probe(t.Context(), Config{}, endpoint) == nil, "%q", line)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	require.Error(t, Probe(ctx, Config{}, endpoint), "it does not wait longer than ctx for a silent server")
	close(lines)
	require.NoError(t, listener.Close())
	require.Error(t, Probe(t.Context(), Config{}, endpoint))
}

// OpenSSH drops what a client sends before the command has started. A script that was
// sent too early would never begin.
func TestScriptIsSentAfterTheCommand(t *testing.T) {
	_, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	key, err := ssh.NewSignerFromKey(private)
	require.NoError(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	served := make(chan error, 1)
	go func() { served <- serveOnce(listener, key) }()

	conn, err := Dial(t.Context(), Config{Key: key}, Target{HostKeys: []ssh.PublicKey{key.PublicKey()},
		Endpoint: provisioning.SSHEndpoint{Host: "127.0.0.1", Port: uint16(listener.Addr().(*net.TCPAddr).Port)}})
	require.NoError(t, err)
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	said, err := conn.Script(ctx, "echo hello", nil)
	require.NoError(t, err)
	require.Equal(t, "hello", said)
	require.NoError(t, <-served)
}

// serveOnce runs one command of one client, a moment after it was asked to.
func serveOnce(listener net.Listener, key ssh.Signer) error {
	raw, err := listener.Accept()
	if err != nil {
		return err
	}
	config := &ssh.ServerConfig{PublicKeyCallback: func(ssh.ConnMetadata, ssh.PublicKey) (*ssh.Permissions, error) { return nil, nil }}
	config.AddHostKey(key)
	_, channels, requests, err := ssh.NewServerConn(raw, config)
	if err != nil {
		return err
	}
	go ssh.DiscardRequests(requests)
	channel, asked, err := (<-channels).Accept()
	if err != nil {
		return err
	}
	var started atomic.Bool
	stdin, in := io.Pipe()
	go func() {
		for buffer := make([]byte, 1<<10); ; {
			n, err := channel.Read(buffer)
			if started.Load() {
				in.Write(buffer[:n])
			}
			if err != nil {
				in.Close()
				return
			}
		}
	}()
	request := <-asked
	time.Sleep(50 * time.Millisecond)
	started.Store(true)
	if err := request.Reply(true, nil); err != nil {
		return err
	}
	var command struct{ Text string }
	if err := ssh.Unmarshal(request.Payload, &command); err != nil {
		return err
	}
	shell := exec.Command("sh", "-c", command.Text)
	pipe, err := shell.StdinPipe()
	if err != nil {
		return err
	}
	go io.Copy(pipe, stdin)
	shell.Stdout, shell.Stderr = channel, channel.Stderr()
	if err := shell.Run(); err != nil {
		return err
	}
	if _, err := channel.SendRequest("exit-status", false, ssh.Marshal(struct{ Status uint32 }{0})); err != nil {
		return err
	}
	return channel.Close()
}
