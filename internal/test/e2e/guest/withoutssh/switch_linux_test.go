package withoutssh

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

// cloud-init runs the script for the next boot, and the shutdown that ends the agent is no loss.
// A reboot that nobody has planned starts nothing.
func TestStopAndStart(t *testing.T) {
	const agent = `echo $(id -un) >>/var/tmp/started && touch /run/phonehome/ready && exec sleep 1000`
	n := bootOne(t, "#cloud-config\nruncmd: [useradd -m ci]\n",
		provisioning.BootSpec{StartSwactorCommand: "sh -c", Args: []string{agent}, Env: map[string]string{phonehome.UserVariable: "ci"}})
	node, _ := n.Driver().Node("w-0")
	req := provisioning.FollowRequest{Key: slices.Collect(maps.Keys(n.cloud.Machines()))[0], Spec: node.Record.Spec, Swactor: node.Record.Swactor.ID}
	repeat := func(call func() error) {
		t.Helper()
		var err error
		require.Eventually(t, func() bool { err = call(); return !errors.Is(err, provisioning.ErrStillWorking) }, 5*time.Minute, 500*time.Millisecond)
		require.NoError(t, err)
	}
	const state = `test ! -e /run/old-boot; test -e /run/cloud-init/result.json; ls /var/lib/cloud/scripts/per-boot
		echo $(cat /var/tmp/started), $(pgrep -c -u ci -x sleep) running`
	for _, want := range []string{"ci ci, 1 running", "ci ci ci, 1 running"} {
		_, err := n.machine.Run("touch /run/old-boot")
		require.NoError(t, err)
		repeat(func() error { return n.backend.StopMachine(t.Context(), req) })
		began := time.Now()
		repeat(func() error { return n.backend.StartMachine(t.Context(), req) })
		t.Log("the start took", time.Since(began))
		got, err := n.machine.Run(state)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	require.Nil(t, n.failure.Load())

	_, err := n.machine.Run("touch /run/old-boot; systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot")
	require.NoError(t, err)
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		got, err := n.machine.Run(state + "; test ! -e /run/phonehome")
		require.NoError(t, err)
		require.Equal(t, "ci ci ci, 0 running", got)
		require.ErrorContains(t, n.backend.CheckNode(context.Background(), provisioning.CheckNodeRequest{Key: req.Key}), "does not report")
	}, 5*time.Minute, time.Second)
}
