package sshlink

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// Running machines have this account and this key. With any other, an upgraded service could not reach them.
func TestTheAccountAndItsKeyNeverChange(t *testing.T) {
	home := newHome(t)
	home.Secret = []byte(strings.Repeat("s", 32))
	script, err := Script(home, func(provisioning.CreateLeaseRequest) string { return "" })
	require.NoError(t, err)
	text := script(provisioning.CreateLeaseRequest{Key: provisioning.ExternalKey{Run: "lab", Node: "train-0", Attempt: 7}})
	require.Contains(t, text, "u=swactor-link;")
	require.Contains(t, text, "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIDklunpBKj/Xs1IRXSVhfy8tEBk0sukeExC5pijCtfD")
}
