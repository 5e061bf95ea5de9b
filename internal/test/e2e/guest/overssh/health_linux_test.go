package overssh

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

const (
	agents    = "pgrep -x -f 'sleep 86400'"
	killAgent = "kill -9 $(" + agents + ")"
	reboot    = "systemd-run --quiet --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot"
)

// tolerates turns the checks on.
func (s *service) tolerates(seconds int) {
	s.config.CheckInterval, s.group.Health.ToleranceSeconds = 12*time.Second, seconds
}

func (s *service) check() error {
	return s.backend.CheckNode(s.t.Context(), provisioning.CheckNodeRequest{Key: first})
}

// rebootUnseen reboots a busy machine while the service is down. A check during the boot
// would give the suspicion another reason.
func (s *service) rebootUnseen() {
	s.startJob()
	s.stop()
	s.run("touch /run/before; " + reboot)
	s.prints("[ ! -e /run/before ]; systemctl is-active cloud-init.target", "active")
	s.start()
}

// Explain names the trouble, and the node is replaced. Only a machine that does not answer
// waits for DrainTimeout.
func TestNodeIsReplaced(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fault        func(*service)
		reason       string
		drainTimeout time.Duration
	}{
		"crash":     {func(s *service) { s.run(killAgent) }, "the agent does not run: it ended with status 137", time.Hour},
		"reboot":    {(*service).rebootUnseen, "the machine has rebooted", time.Hour},
		"full disk": {func(s *service) { s.run("! cat /dev/zero >/filler") }, "No space left on device", time.Hour},
		"hang":      {func(s *service) { s.machine().Hang() }, "its check failed", time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			asEachUser(t, func(t *testing.T, s *service) {
				s.tolerates(36)
				s.config.Retry.DrainTimeout = c.drainTimeout
				s.start()
				s.ready()
				require.NoError(t, s.check())
				c.fault(s)
				s.explains(c.reason)
				s.sees("Ready w-0#2")
				require.NotContains(t, s.cloud.Machines(), first)
			})
		})
	}
}

// As a unit, the agent survives the logout, a crash and a reboot. Each start prints more
// than the disk holds.
func TestSystemdUnit(t *testing.T) {
	asEachUser(t, func(t *testing.T, s *service) {
		s.userData = append(s.userData, `#cloud-config
write_files: [{path: /etc/systemd/logind.conf.d/kill.conf, content: "[Login]\nKillUserProcesses=yes\nKillExcludeUsers=\n"}]`)
		s.group.Boot.StartSwactorCommand = "echo joined a; head -c 100000000 /dev/zero; echo >>/var/tmp/starts; exec sleep 86400"
		s.ssh.Systemd = true
		s.tolerates(600)
		s.start()
		s.ready()
		require.Equal(t, "b true", s.run("busctl get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager KillUserProcesses"))
		runs := func(starts int) {
			s.prints("wc -l </var/tmp/starts", strconv.Itoa(starts))
			s.prints("ps -o user=,unit:80= $("+agents+")", s.group.Boot.SSHUser+" +swactor-.*")
			require.NoError(t, s.check())
		}
		runs(1)
		require.NoError(t, s.backend.Work(t.Context(), sshboot.Attempt{Key: first}, "sleep 600")) // ends with the reboot
		s.run(reboot)
		runs(2)
		s.startJob()
		s.run(killAgent)
		require.ErrorIs(t, s.backend.DrainNode(t.Context(), provisioning.DrainNodeRequest{Key: first}), provisioning.ErrStillWorking)
		runs(3)
		s.finishJob()
		require.Eventually(t, func() bool { return s.backend.DrainNode(t.Context(), provisioning.DrainNodeRequest{Key: first}) == nil }, patience, time.Second)

		require.NoError(t, s.backend.CancelBootstrap(t.Context(), provisioning.CancelBootstrapRequest{Key: first, Session: sshboot.Session(first)}))
		require.Empty(t, s.run("find /etc/systemd -name 'swactor-*'; ! "+agents))
	})
}

// busyAgent has a job of its own. It exits after that job if it has had SIGTERM.
const busyAgent = `#cloud-config
write_files:
  - path: /opt/busy
    permissions: "0755"
    content: |
      #!/bin/sh
      trap 'echo TERM >>/tmp/signals' TERM
      echo >>/tmp/starts
      echo joined a
      until [ -e /tmp/finish ] && [ -e /tmp/signals ]; do sleep 0.5; done
      echo finished >/tmp/job
      exit 1
`

// The signal ends the first process of these commands, and systemd would then kill the others, or start the unit again.
func TestDrainWaitsForTheAgentOfAUnit(t *testing.T) {
	t.Parallel()
	for user, command := range map[string]string{"root": "cd /opt && V=1 ./busy", "debian": "cd /opt && sudo ./busy"} {
		t.Run(user, func(t *testing.T) {
			s := newService(t, user)
			s.userData, s.group.Boot.StartSwactorCommand, s.ssh.Systemd = []string{busyAgent}, command, true
			s.start()
			s.ready()
			drain := func() error { return s.backend.DrainNode(t.Context(), provisioning.DrainNodeRequest{Key: first}) }
			require.ErrorIs(t, drain(), provisioning.ErrNotExited)
			s.prints("cat /tmp/signals", "TERM")
			time.Sleep(15 * time.Second) // longer than the TimeoutStopSec of the unit
			require.ErrorIs(t, drain(), provisioning.ErrNotExited)

			s.run("touch /tmp/finish")
			require.Eventually(t, func() bool { return drain() == nil }, patience, time.Second)
			s.prints("systemctl show --value -p ActiveState $(cat ~"+user+"/.swactor/*/unit)", "inactive")
			require.Equal(t, "finished\nTERM\n1", s.run("cat /tmp/job /tmp/signals; wc -l </tmp/starts"))
		})
	}
}

// systemd gives up on an agent that keeps failing, and the node is replaced.
func TestUnitThatKeepsFailing(t *testing.T) {
	s := newService(t, "root")
	s.group.Boot.StartSwactorCommand = "echo >>/tmp/starts; mkdir /tmp/once && agent"
	s.ssh.Systemd = true
	s.tolerates(36)
	s.start()
	s.ready()
	s.run(killAgent)
	s.prints("wc -l </tmp/starts", "5")
	s.sees("Destroyed w-0#1")
}

func TestCutBeforeTheJoin(t *testing.T) {
	asEachUser(t, func(t *testing.T, s *service) {
		s.group.Boot.StartSwactorCommand = "echo x >/tmp/begun; until [ -e /tmp/go ]; do sleep 0.5; done; agent"
		s.start()
		s.sees("-> BootstrapRunning")
		s.prints("cat /tmp/begun", "x")
		mend := s.machine().Cut()
		s.run("touch /tmp/go")
		time.Sleep(time.Minute)
		require.NotContains(t, s.log(), "SwactorJoined")
		mend()
		s.ready()
	})
}

func TestCutDuringAJob(t *testing.T) {
	asEachUser(t, func(t *testing.T, s *service) {
		s.tolerates(600)
		s.start()
		s.ready()
		s.startJob()
		mend := s.machine().Cut()
		time.Sleep(time.Minute)
		require.Contains(t, s.log(), "NodeSuspected")
		mend()
		s.sees("NodeAlive")
		require.NotContains(t, s.log(), "DrainNode")
		s.drains()
	})
}

// An agent that the release has started is adopted, followed, checked and drained.
func TestMachineOfTheRelease(t *testing.T) {
	asEachUser(t, func(t *testing.T, s *service) {
		_, err := s.cloud.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: first})
		require.NoError(t, err)
		s.prints("systemctl is-active cloud-init.target", "active")
		out, err := exec.Command(os.Getenv("GUEST_RELEASE"), s.machine().Address, s.group.Boot.SSHUser, string(s.ssh.Secret), job).CombinedOutput()
		require.NoError(t, err, "%s", out)
		s.ssh.Systemd, s.config.InventoryInterval = true, -1 // a list would show an orphan
		s.start()
		s.ready()
		s.stop()
		s.start()
		require.NoError(t, s.check())
		require.Len(t, strings.Fields(s.run(agents)), 1)
		drain := provisioning.DrainNodeRequest{Key: first}
		require.ErrorIs(t, s.backend.DrainNode(t.Context(), drain), provisioning.ErrStillWorking)
		s.finishJob()
		require.Eventually(t, func() bool { return s.backend.DrainNode(t.Context(), drain) == nil }, patience, time.Second)
		s.run("! " + agents)
		require.ErrorIs(t, s.check(), sshboot.ErrNoAgent)
	})
}
