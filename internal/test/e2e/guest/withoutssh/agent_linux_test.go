package withoutssh

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/e2e/guest"
	"github.com/swactor/provisioning/phonehome"
)

// oneNode is a cluster of one machine.
type oneNode struct {
	*provisioning.Controller
	cloud   *guest.Cloud
	backend *phonehome.Backend
	machine *guest.Machine
	failure atomic.Value // of the first attempt
}

// bootOne returns when the node is ready.
func bootOne(t *testing.T, userData string, boot provisioning.BootSpec) *oneNode {
	n := tryBoot(t, userData, boot)
	require.Nil(t, n.failure.Load())
	n.machine = slices.Collect(maps.Values(n.cloud.Machines()))[0]
	return n
}

// tryBoot returns when the node is ready or its first attempt has failed.
func tryBoot(t *testing.T, userData string, boot provisioning.BootSpec) *oneNode {
	t.Parallel()
	cloud, backend := serve(t, http.NewServeMux(), userData)
	n := &oneNode{cloud: cloud, backend: backend}
	var err error
	n.Controller, err = provisioning.NewController(provisioning.ControllerConfig{Backend: backend, Store: provisioning.NoStore,
		Retry: provisioning.RetryPolicy{MaxDelay: 2 * time.Second},
		Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1, Boot: boot}}},
		OnEvent: func(e provisioning.Event) {
			if e.Kind == provisioning.EventAttemptFailed {
				n.failure.CompareAndSwap(nil, e.Reason)
			}
		}})
	require.NoError(t, err)
	go n.Run(t.Context())
	t.Cleanup(func() { n.Close(context.Background()) })
	require.Eventually(t, func() bool { return n.Status().Ready == 1 || n.failure.Load() != nil }, 5*time.Minute, 100*time.Millisecond)
	return n
}

// drain gives the machine back, and returns what the agent has written to /tmp/finished. The
// agent must stay until that file is removed.
func (n *oneNode) drain(t *testing.T) (finished string) {
	require.NoError(t, n.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("w").Count = 0 }))
	require.Eventually(t, func() bool {
		text, err := n.machine.Run("test -s /tmp/finished; cat /tmp/finished; rm /tmp/finished")
		finished = text
		return err == nil || len(n.cloud.Machines()) == 0
	}, 2*time.Minute, 500*time.Millisecond)
	require.Eventually(t, func() bool { return len(n.cloud.Machines()) == 0 }, 2*time.Minute, 100*time.Millisecond)
	return finished
}

// The user and the agent come from runcmd, which cloud-init runs after the script. The agent is
// behind a start script, and needs 3 s after SIGTERM. The initramfs of Debian and Ubuntu mounts /run
// with noexec, which a container has to do by hand.
const installsTheAgent = `#cloud-config
bootcmd: ['mount -o remount,noexec /run']
write_files:
  - path: /opt/start
    permissions: "0755"
    content: |
      #!/bin/bash
      /opt/worker
      echo the worker has ended
  - path: /opt/worker
    permissions: "0755"
    content: |
      #!/bin/sh
      finish() {
        sleep 3
        echo $(id -un) $HOME >/tmp/finished
        while [ -e /tmp/finished ]; do sleep 0.2; done
        exit
      }
      trap finish TERM
      cd /run/phonehome && cp /bin/sleep downloaded && ./downloaded 0 && touch ready || exit
      while sleep 0.2; do :; done
runcmd:
  - sleep 5 # the download
  - useradd -m ci
  - ln -s /opt/start /usr/local/bin/agent
`

func TestAnAgentThatRuncmdInstalls(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		boot provisioning.BootSpec
		want string
	}{
		"as root":         {provisioning.BootSpec{StartSwactorCommand: "agent"}, "root /root"},
		"as another user": {provisioning.BootSpec{StartSwactorCommand: "agent", Env: map[string]string{phonehome.UserVariable: "ci"}}, "ci /home/ci"},
		"behind sudo":     {provisioning.BootSpec{StartSwactorCommand: "sudo -u ci agent"}, "ci /home/ci"},
		"behind su":       {provisioning.BootSpec{StartSwactorCommand: "su - ci -c agent"}, "ci /home/ci"},
	} {
		t.Run(name, func(t *testing.T) {
			n := bootOne(t, installsTheAgent, c.boot)
			console, err := n.machine.Run("grep phonehome: /var/log/cloud-init-output.log")
			require.NoError(t, err)
			require.Contains(t, console, "HTTP 200")
			require.Equal(t, c.want, n.drain(t))
		})
	}
}
