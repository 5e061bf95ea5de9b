package overssh

import (
	"bytes"
	"compress/gzip"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
	"github.com/swactor/provisioning/internal/test/e2e/guest"
)

func target(m *guest.Machine, user string, secret sshboot.Secret) remote.Target {
	return remote.Target{Endpoint: provisioning.SSHEndpoint{Host: m.Address, Port: 22}, User: user, HostKeys: []ssh.PublicKey{secret.HostKey(first).PublicKey()}}
}

// The user data installs the agent and adds a key. A verify command takes longer than a
// call may, and runs once, although the service restarts meanwhile.
func TestUserDataAndSlowVerify(t *testing.T) {
	asEachUser(t, func(t *testing.T, s *service) {
		const timeout = 5 * time.Second
		own := newSecret("own").LoginKey()
		var zipped bytes.Buffer
		zipper := gzip.NewWriter(&zipped)
		zipper.Write([]byte("#cloud-config\nruncmd: [echo zipped >/opt/3]"))
		require.NoError(t, zipper.Close())
		nested, err := sshboot.Secret(nil).UserData(first, "#!/bin/sh\necho nested >/opt/2")
		require.NoError(t, err)
		s.userData = []string{install + "ssh_authorized_keys:\n  - " + string(ssh.MarshalAuthorizedKey(own.PublicKey())),
			"\n#!/bin/sh\necho é€ >/opt/1", nested, zipped.String()}
		s.group.Boot.VerifyCommands = []string{"echo one | sudo tee -a /opt/runs", "echo two | sudo tee -a /opt/runs; until [ -e /tmp/go ]; do sleep 0.5; done"}
		s.group.Boot.StartSwactorCommand = "cd /opt && V=1 agent\n"
		s.config.Retry.OperationTimeout, s.ssh.LoginUmask = timeout, true
		s.start()
		s.sees("-> BootstrapRunning")
		s.prints("tail -n 1 /opt/runs", "two")
		s.stop()
		s.start()
		time.Sleep(timeout)
		s.run("touch /tmp/go")
		s.ready()

		conn, err := remote.Dial(t.Context(), remote.Config{Key: own}, target(s.machine(), "debian", s.ssh.Secret))
		require.NoError(t, err)
		defer conn.Close()
		said, err := conn.Script(t.Context(), "cat /opt/runs /opt/[123]", nil)
		require.NoError(t, err)
		require.Equal(t, []string{"one", "two", "é€", "nested", "zipped"}, strings.Fields(said))
		s.startJob()
		s.drains()
	})
}

// cloud-init runs a shell seed only after the SSH server has started with other keys.
func TestLateSeed(t *testing.T) {
	s := newService(t, "root")
	s.userData = []string{"#!/bin/sh\nuntil [ -e /tmp/go ]; do sleep 0.5; done\n" + s.ssh.Secret.Shell(first)}
	s.group.Boot.StartSwactorCommand = "echo joined a; sleep 86400"
	s.start()
	s.explains("has not read its seed")
	s.run("touch /tmp/go")
	s.ready()
}

// The machine has no route to the service. Explain says so, and a bastion helps.
func TestBastion(t *testing.T) {
	asEachUser(t, func(t *testing.T, s *service) {
		secret := newSecret("bastion")
		server, err := guest.Boot(t, secret.CloudConfig(first))
		require.NoError(t, err)
		s.userData = append(s.userData, "#cloud-config\nbootcmd: [ip route add blackhole "+guest.Host+"]")
		s.start()
		s.explains("dial tcp .*:22: (i/o timeout|.*no route to host)")
		s.stop()

		bastion := remote.NewBastion(remote.Config{Key: secret.LoginKey()}, target(server, "debian", secret))
		defer bastion.Close()
		s.ssh.SSH.Dialer = bastion
		s.start()
		s.ready()
		require.Error(t, remote.Probe(t.Context(), remote.Config{ConnectTimeout: time.Second}, target(s.machine(), "", secret).Endpoint))
		s.startJob()
		_, err = server.Run("kill $(pgrep -u debian sshd)") // ends the login
		require.NoError(t, err)
		s.drains()
	})
}

// The machine of the old secret takes a job and is drained. Its successor has the new one.
func TestSecretIsRotated(t *testing.T) {
	asEachUser(t, func(t *testing.T, s *service) {
		s.start()
		s.ready()
		s.stop()
		s.ssh.Secret, s.ssh.OldSecrets = newSecret("second"), []sshboot.Secret{s.ssh.Secret}
		s.group.Count = 2
		s.start()
		s.startJob()
		s.sees("Ready w-1#2")
		s.drains()
	})
}

// The service has lost its store, so it does not know which user runs the job. The agent is
// that of the README.
func TestOrphanIsDrained(t *testing.T) {
	s := newService(t, "debian")
	readme, err := os.ReadFile("../../../../../contrib/sshboot/README.md")
	require.NoError(t, err)
	s.userData = regexp.MustCompile("#cloud-config[^`]*").FindAllString(string(readme), 1)
	s.start()
	s.ready()
	s.stop()
	s.open()
	s.startJob()
	s.config.Store, s.config.FirstAttempt, s.group.Count = provisioning.NoStore, 100, 0
	s.config.InventoryInterval, s.config.SettleTime, s.config.Orphans = time.Second, time.Second, provisioning.OrphansDestroyed
	s.start()
	require.Eventually(t, s.Driver().Paused, patience, 250*time.Millisecond, "a machine that no store knows pauses the cluster")
	require.NoError(t, s.Resume(t.Context()))
	s.drains()
}

// A reboot repeats only the verify command that it has cut off.
func TestRebootDuringVerify(t *testing.T) {
	s := newService(t, "root")
	s.group.Boot.VerifyCommands = []string{"echo one >>/opt/runs", "echo two >>/opt/runs; if mkdir /opt/once; then " + reboot + "; sleep 600; fi"}
	s.start()
	s.ready()
	require.Equal(t, "one\ntwo\ntwo", s.run("cat /opt/runs"))
}
