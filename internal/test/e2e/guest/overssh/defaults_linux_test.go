package overssh

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A template without entries leaves keys without a value.
func TestEmptyKeysInUserData(t *testing.T) {
	s := newService(t, "root")
	s.userData = []string{install + "ssh_authorized_keys:\nssh_keys:\n", "#cloud-config\nssh_authorized_keys: [ssh-rsa AAAA mine]\n"}
	s.start()
	s.ready()
	require.Contains(t, s.run("cat /root/.ssh/authorized_keys"), "mine")
}

// By default, systemd ends a unit if the kernel kills one of its processes for memory, and
// needrestart restarts it after an update. This test checks only the settings.
func TestUnitsAreLeftAlone(t *testing.T) {
	s := newService(t, "root")
	s.ssh.Systemd = true
	s.userData = []string{install + "bootcmd: [mkdir -p /etc/needrestart/conf.d]\n"}
	s.start()
	s.ready()
	s.startJob()
	for _, units := range []string{"'swactor-*'", "'job-swactor-*'"} {
		require.Equal(t, "continue", s.run("systemctl show --value -p OOMPolicy "+units))
		require.Equal(t, "0", s.run(`perl -e 'do "/etc/needrestart/conf.d/swactor.conf"; $o = $nrconf{override_rc};
			print map { $o->{$_} } grep { $ARGV[0] =~ $_ } keys %$o' "$(systemctl show --value -p Id `+units+`)"`))
	}
}

func TestFailedCloudInitFailsTheBoot(t *testing.T) {
	s := newService(t, "debian")
	s.userData = append(s.userData, "#!/bin/sh\nexit 1")
	s.start()
	s.sees("cloud-init reports an error in its module scripts.user")
	require.NotContains(t, s.log(), "Ready w-0#1")
}
