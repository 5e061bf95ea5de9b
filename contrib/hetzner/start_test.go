// This file holds and tests the backend that docs/start.md shows.

package hetznerprovisioning_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/hetzner"
	"github.com/swactor/provisioning/contrib/sshboot"
)

func newBackend() (*sshboot.Backend, error) {
	const install = `#cloud-config
write_files:
  - path: /usr/local/bin/agent # or download yours in runcmd
    permissions: "0755"
    content: |
      #!/bin/sh
      echo "joined $SWACTOR_NODE"
      exec sleep infinity
`
	secret, err := sshboot.ReadSecret("secret")
	if err != nil {
		return nil, err
	}
	provider, err := hetznerprovisioning.New(hetznerprovisioning.Config{
		Token: os.Getenv("HCLOUD_TOKEN"), SSHKey: os.Getenv("HCLOUD_SSH_KEY"), Secret: secret, UserData: install,
	})
	if err != nil {
		return nil, err
	}
	return sshboot.New(provider, sshboot.Config{Secret: secret, Systemd: true}) // systemd restarts an agent that crashes
}

// Neither making the backend nor validating a group calls the provider.
func TestTheBackendOfTheManualTakesItsGroup(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HCLOUD_TOKEN", "token")
	t.Setenv("HCLOUD_SSH_KEY", "key")
	require.NoError(t, os.WriteFile("secret", []byte(strings.Repeat("5e", 32)+"\n"), 0o600))

	backend, err := newBackend()
	require.NoError(t, err)
	defer backend.Close()
	require.Empty(t, backend.ValidateGroup(provisioning.NodeGroupSpec{
		GroupID: "worker",
		Count:   3,
		Shape:   provisioning.NodeShape{Image: "debian-12", InstanceType: "cpx22", Region: "nbg1"},
		Boot:    provisioning.BootSpec{StartSwactorCommand: "/usr/local/bin/agent"},
	}))
}
