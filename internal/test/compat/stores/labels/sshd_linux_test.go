// This file plays a machine with an SSH server, and its provider.

package labels

import (
	"bytes"
	"context"
	"io"
	"iter"
	"net"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// patience is far above what a step takes on a busy computer. Only a failing test uses it up.
const patience = time.Minute

// A login is a command that a service has run over SSH.
type login struct{ Command, Input string }

// An sshHost is the machine of keys[0]. Its commands are real, and run in a directory of the test.
type sshHost struct {
	t        *testing.T
	home     string
	listener net.Listener
	forwards chan string // the addresses on which a client has asked it to listen

	mu     sync.Mutex
	logins map[login]string // the output of each command that has ended
}

// startSSHHost admits the logins for which admits returns nil.
func startSSHHost(t *testing.T, admits func(user string, key ssh.PublicKey) error) *sshHost {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	fixture.Must(t, err)
	t.Cleanup(func() { listener.Close() })
	h := &sshHost{t: t, home: t.TempDir(), listener: listener, forwards: make(chan string, 1), logins: map[login]string{}}
	config := &ssh.ServerConfig{PublicKeyCallback: func(client ssh.ConnMetadata, key ssh.PublicKey) (*ssh.Permissions, error) {
		return nil, admits(client.User(), key)
	}}
	config.AddHostKey(sshboot.Secret(secret).HostKey(keys[0]))
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go h.serve(conn, config)
		}
	}()
	return h
}

// serve returns at the first error, which its client sees too.
func (h *sshHost) serve(conn net.Conn, config *ssh.ServerConfig) {
	defer conn.Close()
	_, channels, requests, err := ssh.NewServerConn(conn, config)
	if err != nil {
		return
	}
	go h.noteForwards(requests)
	for offer := range channels {
		channel, requests, err := offer.Accept()
		if err != nil {
			return
		}
		go func() {
			for request := range requests {
				var payload struct{ Command string }
				isCommand := request.Type == "exec" && ssh.Unmarshal(request.Payload, &payload) == nil
				if request.Reply(isCommand, nil) == nil && isCommand {
					go h.serveCommand(channel, payload.Command)
				}
			}
		}()
	}
}

// noteForwards listens nowhere, and only says that it does.
func (h *sshHost) noteForwards(requests <-chan *ssh.Request) {
	for request := range requests {
		var at struct {
			Host string
			Port uint32
		}
		isForward := request.Type == "tcpip-forward" && ssh.Unmarshal(request.Payload, &at) == nil
		if request.Reply(isForward, nil) == nil && isForward && len(h.forwards) == 0 {
			h.forwards <- p.SSHEndpoint{Host: at.Host, Port: uint16(at.Port)}.String()
		}
	}
}

// command runs in a session of its own, as under OpenSSH.
func (h *sshHost) command(line string) *exec.Cmd {
	command := exec.Command("/bin/sh", "-c", line)
	command.Dir, command.Env = h.home, []string{"HOME=" + h.home, "PATH=" + os.Getenv("PATH")}
	command.SysProcAttr, command.WaitDelay = &syscall.SysProcAttr{Setsid: true}, time.Second
	return command
}

func (h *sshHost) serveCommand(channel ssh.Channel, line string) {
	defer channel.Close()
	var input, output lockedBuffer
	command := h.command(line)
	command.Stdout, command.Stderr = io.MultiWriter(channel, &output), channel.Stderr()
	stdin, err := command.StdinPipe()
	if err != nil || command.Start() != nil {
		return
	}
	go func() {
		defer stdin.Close()
		_, _ = io.Copy(stdin, io.TeeReader(channel, &input)) // it fails once the command has ended
	}()
	_ = command.Wait() // the error only repeats ProcessState
	h.mu.Lock()
	h.logins[login{line, input.String()}] = output.String()
	h.mu.Unlock()
	_, _ = channel.SendRequest("exit-status", false, ssh.Marshal(struct{ Status uint32 }{uint32(command.ProcessState.ExitCode())})) // the client may have gone
}

type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(data []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(data)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func (h *sshHost) endpoint() p.SSHEndpoint {
	return p.SSHEndpoint{Host: "127.0.0.1", Port: uint16(h.listener.Addr().(*net.TCPAddr).Port)}
}

func (*sshHost) CreateLease(context.Context, p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	return p.CreateLeaseResult{Lease: "host"}, nil
}

func (h *sshHost) LookupEndpoint(context.Context, p.LookupEndpointRequest) (p.LookupEndpointResult, error) {
	return p.LookupEndpointResult{Endpoint: new(h.endpoint())}, nil
}

func (*sshHost) DestroyLease(context.Context, p.DestroyLeaseRequest) error { return nil }

func (*sshHost) ListMachines(context.Context, p.RunID) iter.Seq2[p.Machine, error] {
	return func(func(p.Machine, error) bool) {}
}

func receive[T any](t *testing.T, what string, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(patience):
		t.Fatal("gave up waiting for", what)
	}
	return value
}
