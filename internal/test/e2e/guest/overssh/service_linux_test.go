// Package overssh tests sshboot on Debian.
package overssh

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/e2e/guest"
)

func TestMain(m *testing.M) {
	if os.Getenv("GUEST_RELEASE") == "" { // the build may need the network, which the tests lack
		build := exec.Command("testdata/release.sh")
		build.Stderr = os.Stderr
		program, err := build.Output()
		if err != nil {
			log.Fatal(err)
		}
		os.Setenv("GUEST_RELEASE", strings.TrimSpace(string(program)))
	}
	guest.Main(m)
}

// patience bounds each wait. It is far below DrainTimeout.
const patience = 4 * time.Minute

// install is a cloud-config that installs the agent after the SSH server has started.
const install = `#cloud-config
write_files:
  - path: /opt/agent
    content: |
      #!/bin/sh
      echo "joined $SWACTOR_NODE"
      exec sleep 86400
runcmd:
  - sleep 2
  - install /opt/agent /usr/local/bin/agent
`

// job runs until finishJob.
const job = `echo "$(id -un) ${SWACTOR_NODE:-}" >/tmp/job; until [ -e /tmp/finish ]; do sleep 0.5; done`

var first = provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}

// service is a service with one slot. A story changes its settings and then starts it.
type service struct {
	*provisioning.Controller
	t       *testing.T
	cloud   *guest.Cloud
	backend *sshboot.Backend
	stop    func()

	userData []string
	group    provisioning.NodeGroupSpec
	ssh      sshboot.Config
	config   provisioning.ControllerConfig

	mu     sync.Mutex
	events strings.Builder
}

// booting limits the stories whose first machine boots. After that they mostly wait.
var booting = make(chan struct{}, 2*runtime.NumCPU())

func newService(t *testing.T, user string) *service {
	t.Parallel()
	booting <- struct{}{}
	booted := sync.OnceFunc(func() { <-booting })
	t.Cleanup(booted)
	s := &service{
		t: t, userData: []string{install}, ssh: sshboot.Config{Secret: newSecret("first")},
		group: provisioning.NodeGroupSpec{GroupID: "w", Count: 1, Boot: provisioning.BootSpec{SSHUser: user, StartSwactorCommand: "agent"}},
	}
	s.cloud = &guest.Cloud{T: t, UserData: func(req provisioning.CreateLeaseRequest) (string, error) {
		return s.ssh.Secret.UserData(req.Key, s.userData...)
	}}
	s.config = provisioning.ControllerConfig{
		Store: new(fakebackend.Store), Retry: provisioning.RetryPolicy{EndpointProbeInterval: time.Second, MaxDelay: 2 * time.Second},
		OnEvent: func(e provisioning.Event) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if e.To >= provisioning.StageBootstrapRunning {
				booted()
			}
			if e.Kind != provisioning.EventPass {
				fmt.Fprintln(&s.events, e)
			}
		},
	}
	return s
}

// asEachUser plays a story as root and as the default user of the image.
func asEachUser(t *testing.T, story func(*testing.T, *service)) {
	t.Parallel()
	for _, user := range []string{"root", "debian"} {
		t.Run(user, func(t *testing.T) { story(t, newService(t, user)) })
	}
}

func newSecret(name string) sshboot.Secret { return fmt.Appendf(nil, "%32s", name) }

func (s *service) open() {
	var err error
	s.backend, err = sshboot.New(s.cloud, s.ssh)
	require.NoError(s.t, err)
	s.t.Cleanup(s.backend.Close)
}

func (s *service) shape() provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: first.Run, Groups: []provisioning.NodeGroupSpec{s.group}}
}

func (s *service) start() {
	s.open()
	s.config.Backend, s.config.Shape = s.backend, s.shape()
	var err error
	s.Controller, err = provisioning.NewController(s.config)
	require.NoError(s.t, err)
	ctx, cancel := context.WithCancel(s.t.Context())
	ended := make(chan error)
	go func() { ended <- s.Run(ctx) }()
	s.stop = sync.OnceFunc(func() {
		cancel()
		require.NoError(s.t, <-ended)
		s.backend.Close()
		_, err := s.Close(context.Background())
		require.NoError(s.t, err)
	})
	s.t.Cleanup(s.stop)
}

func (s *service) log() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.events.String()
}

// await waits until a text matches a pattern.
func (s *service) await(pattern string, text func() string) {
	s.t.Helper()
	wanted := regexp.MustCompile(pattern)
	for end := time.Now().Add(patience); !wanted.MatchString(text()); time.Sleep(250 * time.Millisecond) {
		if time.Now().After(end) {
			s.t.Fatalf("no %q in:\n%s", pattern, text())
		}
	}
}

func (s *service) sees(event string) { s.t.Helper(); s.await(event, s.log) }

func (s *service) explains(pattern string) {
	s.t.Helper()
	s.await(pattern, func() string { why, _ := s.Explain(first.Node); return why.String() })
}

// ready waits until the first machine is ready.
func (s *service) ready() {
	s.t.Helper()
	s.sees("Ready w-0#1|AttemptFailed")
	require.NotContains(s.t, s.log(), "AttemptFailed")
}

func (s *service) machine() *guest.Machine {
	s.t.Helper()
	m := s.cloud.Machines()[first]
	require.NotNil(s.t, m, "the first machine is gone:\n%s", s.log())
	return m
}

func (s *service) run(script string) string {
	s.t.Helper()
	out, err := s.machine().Run(script)
	require.NoError(s.t, err)
	return out
}

// prints waits until a script prints a line.
func (s *service) prints(script, line string) {
	s.t.Helper()
	s.await("^"+line+"$", func() string { out, _ := s.machine().Run(script); return out }) // it fails during a boot
}

func (s *service) startJob() {
	s.t.Helper()
	require.NoError(s.t, s.backend.Work(s.t.Context(), sshboot.Attempt{Key: first}, job))
	s.prints("cat /tmp/job", s.group.Boot.SSHUser+" w-0")
}

// finishJob checks that the job still runs, and lets it end.
func (s *service) finishJob() { s.t.Helper(); s.run(`pgrep -f '[/]jobs/'; touch /tmp/finish`) }

// drains gives the slot back, and checks that its machine stays until the job has ended.
func (s *service) drains() {
	s.t.Helper()
	s.group.Count = 0
	require.NoError(s.t, s.UpdateDesired(s.t.Context(), s.shape()))
	s.sees("DrainNode .* still working")
	s.finishJob()
	require.Eventually(s.t, func() bool { return len(s.cloud.Machines()) == 0 }, patience, 250*time.Millisecond)
}
