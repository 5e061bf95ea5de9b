package vsphereprovisioning

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// The primary address can be that of a bridge: https://github.com/docker/machine/issues/3388
func TestAddress(t *testing.T) {
	nics := []types.GuestNicInfo{
		{DeviceConfigId: -1, IpAddress: []string{"172.17.0.1"}},
		{DeviceConfigId: 4000, Network: "inside", IpAddress: []string{"fe80::1", "10.0.0.7"}},
		{DeviceConfigId: 4001, Network: "outside", IpAddress: []string{"2001:db8::7", "192.0.2.7"}},
	}
	for _, c := range []struct {
		config        Config
		nics          int
		primary, want string
	}{
		{Config{}, 0, "10.0.0.7", "10.0.0.7"},
		{Config{}, 0, "169.254.0.7", ""},
		{Config{}, 1, "172.17.0.1", ""},
		{Config{}, 2, "172.17.0.1", "10.0.0.7"},
		{Config{}, 3, "10.0.0.7", "10.0.0.7"},
		{Config{Network: "outside"}, 3, "10.0.0.7", "192.0.2.7"},
		{Config{Address: sshboot.PrivateAddress}, 3, "192.0.2.7", "10.0.0.7"},
		{Config{Address: sshboot.IPv6Address}, 3, "10.0.0.7", "2001:db8::7"},
	} {
		require.Equal(t, c.want, (&Provider{config: c.config}).host(&types.GuestInfo{IpAddress: c.primary, Net: nics[:c.nics]}), "%+v", c)
	}
}

func TestKeyInNotes(t *testing.T) {
	key := provisioning.ExternalKey{Run: "Färm 2", Node: "GPU é\u00a0\n-17", Attempt: 7}
	require.Equal(t, key, keyInNotes(key.Run, key.Name(63), "mine\r\n"+key.Label()+"2026: backup"))
	require.Zero(t, keyInNotes("other", key.Name(63), key.Label()))
}
