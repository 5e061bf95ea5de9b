//go:build linux

package sshboot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
)

var secret = Secret(strings.Repeat("s", minSecret))

// cloud is a provider whose machines are SSH servers in this process. Their commands are
// real.
type cloud struct {
	t        *testing.T
	boots    time.Duration // until a machine answers
	mu       sync.Mutex
	machines map[provisioning.ExternalKey]*machine
}

type machine struct {
	key      provisioning.ExternalKey
	listener net.Listener
	config   *ssh.ServerConfig
	home     string
	mu       sync.Mutex
	gone     bool
	commands []string
	groups   []int // the process groups of the commands
	conns    []net.Conn
}

func newCloud(t *testing.T) *cloud {
	t.TempDir() // the first call schedules the removal of all homes, which must follow the end of their agents
	c := &cloud{t: t, machines: make(map[provisioning.ExternalKey]*machine)}
	t.Cleanup(func() {
		for _, m := range c.machines {
			m.destroy()
		}
	})
	return c
}

func (c *cloud) open(config Config) *Backend {
	c.t.Helper()
	config.Secret, config.Progress = secret, 10*time.Millisecond
	b, err := New(c, config)
	require.NoError(c.t, err)
	b.cloudInitDir = "cloud-init" // in the home directory, because this computer may have its own
	c.t.Cleanup(b.Close)
	return b
}

func (c *cloud) find(key provisioning.ExternalKey) *machine {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.machines[key]
}

var errGone = provisioning.LeaseLost(errors.New("the machine is gone"))

func (c *cloud) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.machines[req.Key]
	switch {
	case m != nil && m.gone:
		return provisioning.CreateLeaseResult{}, errGone
	case m == nil && req.AdoptOnly:
		return provisioning.CreateLeaseResult{}, provisioning.ErrNothingToAdopt
	case m == nil && ctx.Err() != nil:
		return provisioning.CreateLeaseResult{}, provisioning.NotStarted(ctx.Err())
	case m == nil:
		c.machines[req.Key] = c.boot(req.Key)
	}
	return provisioning.CreateLeaseResult{Lease: provisioning.ProviderLeaseID(req.Key.Token())}, nil
}

func (c *cloud) LookupEndpoint(_ context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	m := c.find(req.Key)
	if m == nil || m.gone {
		return provisioning.LookupEndpointResult{}, errGone
	}
	return provisioning.LookupEndpointResult{Endpoint: m.endpoint()}, nil
}

func (c *cloud) DestroyLease(_ context.Context, req provisioning.DestroyLeaseRequest) error {
	if m := c.find(req.Key); m != nil {
		m.destroy()
	}
	return nil
}

func (c *cloud) ListMachines(_ context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		for key, m := range c.machines {
			if key.Run == run && !m.gone && !yield(provisioning.Machine{Lease: provisioning.ProviderLeaseID(key.Token()), Key: key}, nil) {
				return
			}
		}
	}
}

// boot starts a machine that knows what its seed says.
func (c *cloud) boot(key provisioning.ExternalKey) *machine {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(c.t, err)
	m := &machine{key: key, listener: listener, home: c.t.TempDir()}
	host, err := ssh.ParsePrivateKey([]byte(secret.HostKeyFile(key)))
	require.NoError(c.t, err)
	m.config = &ssh.ServerConfig{PublicKeyCallback: func(_ ssh.ConnMetadata, key ssh.PublicKey) (*ssh.Permissions, error) {
		if authorized(secret.LoginKey()) != strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key))) {
			return nil, errors.New("unknown key")
		}
		return nil, nil
	}}
	m.config.AddHostKey(host)
	time.AfterFunc(c.boots, m.accept)
	return m
}

func (m *machine) accept() {
	for {
		conn, err := m.listener.Accept()
		if err != nil {
			return
		}
		m.mu.Lock()
		m.conns = append(m.conns, conn)
		m.mu.Unlock()
		go m.serve(conn)
	}
}

func (m *machine) endpoint() *provisioning.SSHEndpoint {
	return &provisioning.SSHEndpoint{Host: "127.0.0.1", Port: uint16(m.listener.Addr().(*net.TCPAddr).Port)}
}

func (m *machine) serve(conn net.Conn) {
	defer conn.Close()
	_, channels, requests, err := ssh.NewServerConn(conn, m.config)
	if err != nil {
		return
	}
	go ssh.DiscardRequests(requests)
	for fresh := range channels {
		channel, requests, err := fresh.Accept()
		if err != nil {
			return
		}
		go func() {
			for request := range requests {
				var payload struct{ Command string }
				ok := request.Type == "exec" && ssh.Unmarshal(request.Payload, &payload) == nil
				request.Reply(ok, nil)
				if ok {
					go m.run(channel, payload.Command)
				}
			}
		}()
	}
}

// run runs a command in a session of its own, as OpenSSH does.
func (m *machine) run(channel ssh.Channel, command string) {
	defer channel.Close()
	cmd := exec.Command("/bin/sh", "-c", command)
	cmd.Dir, cmd.Env = m.home, []string{"HOME=" + m.home, "PATH=" + os.Getenv("PATH"), "MACHINE=" + m.key.Token()}
	cmd.Stdout, cmd.Stderr = channel, channel.Stderr()
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setsid: true}, time.Second
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return
	}
	m.mu.Lock()
	m.commands = append(m.commands, command)
	if !m.gone && cmd.Start() == nil {
		m.groups = append(m.groups, cmd.Process.Pid)
	}
	m.mu.Unlock()
	if cmd.Process == nil {
		return
	}
	go func() { io.Copy(stdin, channel); stdin.Close() }()
	cmd.Wait() // the status says it all
	channel.SendRequest("exit-status", false, ssh.Marshal(struct{ Status uint32 }{uint32(cmd.ProcessState.ExitCode())}))
}

func (m *machine) destroy() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.gone = true
	m.listener.Close()
	for _, group := range m.groups {
		syscall.Kill(-group, syscall.SIGKILL)
	}
	for _, conn := range m.conns {
		conn.Close()
	}
}

// agent is a command that joins and runs until it is killed.
const agent = "sh -c 'echo joined agent-$$; while sleep 1; do :; done'"

// agents returns the number of agents on a machine.
func (c *cloud) agents(key provisioning.ExternalKey) (n int, err error) {
	commands, err := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, name := range commands {
		command, err := os.ReadFile(name) // fails if the process has ended
		if err != nil || !strings.HasPrefix(string(command), "sh\x00-c\x00echo joined agent-") {
			continue
		}
		environment, err := os.ReadFile(filepath.Join(filepath.Dir(name), "environ"))
		if err == nil && strings.Contains(string(environment), fmt.Sprintf("MACHINE=%s\x00", key.Token())) {
			n++
		}
	}
	return n, err
}
