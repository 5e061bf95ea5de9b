package openstackprovisioning

import (
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/gophercloud/gophercloud/v2/openstack/compute/v2/servers"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// described returns the server of a configuration. It expects a warning, or none for "".
func described(t *testing.T, config Config, shape provisioning.NodeShape, warning string) servers.CreateOpts {
	config.Compute, config.Secret = client("", ""), make(sshboot.Secret, 32)
	p, err := New(config)
	require.NoError(t, err)
	var log strings.Builder
	p.warnings.Logger = slog.New(slog.NewTextHandler(&log, nil))
	before := fmt.Sprint(config.Server)
	server, _, err := p.describe(providertest.Request(shape))
	require.NoError(t, err)
	require.Equal(t, before, fmt.Sprint(config.Server))
	require.Contains(t, log.String(), warning)
	require.Equal(t, warning == "", log.Len() == 0, log.String())
	return server
}

// Otherwise a rollout would replace each server by one with the old image.
func TestRootVolumeFollowsShape(t *testing.T) {
	type disks = []servers.BlockDevice
	volume := func(source servers.SourceType, id string, size int, deleted bool) servers.BlockDevice {
		return servers.BlockDevice{SourceType: source, DestinationType: servers.DestinationVolume, UUID: id, VolumeSize: size, DeleteOnTermination: deleted}
	}
	data := volume("image", "data", 99, true)
	data.BootIndex = -1
	for _, c := range []struct {
		diskGB    int64
		own, want disks
		warning   string
	}{
		{0, disks{data, volume("image", "old", 10, true)}, disks{data, volume("image", "new", 10, true)}, ""},
		{20, disks{data}, disks{volume("image", "new", 20, true), data}, ""},
		{20, disks{volume("image", "old", 10, false)}, disks{volume("image", "new", 20, false)}, "set DeleteOnTermination"},
		{0, disks{volume("snapshot", "old", 10, true)}, disks{volume("snapshot", "old", 10, true)}, "shape.image is ignored"},
	} {
		server := described(t, Config{Server: servers.CreateOpts{BlockDevice: c.own}}, provisioning.NodeShape{Image: "new", DiskGB: c.diskGB}, c.warning)
		require.Equal(t, c.want, server.BlockDevice)
		require.Empty(t, server.ImageRef)
	}
}

func TestUserDataIsMerged(t *testing.T) {
	const own = "#cloud-config\npackages: [my-agent]\n"
	for _, data := range []string{own, base64.StdEncoding.EncodeToString([]byte(own))} {
		server := described(t, Config{Server: servers.CreateOpts{UserData: []byte(data)}, UserData: "#!/bin/sh\necho all",
			Script: func(req provisioning.CreateLeaseRequest) string { return "#!/bin/sh\necho " + string(req.Key.Node) }}, group.Shape, "")
		for _, part := range []string{own, "echo all", "echo vm-0", "ed25519_private"} {
			require.Contains(t, string(server.UserData), part)
		}
	}
	server := described(t, Config{Server: servers.CreateOpts{UserData: []byte("{}")}}, group.Shape, "UserData is ignored")
	require.Equal(t, make(sshboot.Secret, 32).CloudConfig(key), string(server.UserData))
}

func TestCreateHook(t *testing.T) {
	var sent strings.Builder
	p := wired(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(&sent, r.Body)
		io.WriteString(w, `{"servers": [], "server": {"id": "1"}}`)
	})
	serverGroup := "00000000-0000-4000-8000-000000000001"
	p.config.Create = func(req provisioning.CreateLeaseRequest, server *servers.CreateOpts, hints *servers.SchedulerHintOpts) {
		server.AvailabilityZone, server.Metadata["team"], hints.Group = fmt.Sprint("zone-", req.SlotAttempt), "a", serverGroup
	}
	_, err := p.CreateLease(t.Context(), providertest.Request(group.Shape))
	require.NoError(t, err)
	for _, part := range []string{`"availability_zone":"zone-0"`, `"team":"a"`, `"group":"` + serverGroup, key.Label()} {
		require.Contains(t, sent.String(), part)
	}
	serverGroup = "a name"
	_, err = p.CreateLease(t.Context(), providertest.Request(group.Shape))
	providertest.Failed(t, err, provisioning.ClassRejected, ErrConfig)
}
