package sshlink

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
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

func TestCloudInitCreatesTheAccountBeforeItRunsScripts(t *testing.T) {
	script, err := Script(newHome(t), func(provisioning.CreateLeaseRequest) string { return "" })
	require.NoError(t, err)
	account := strings.TrimPrefix(script(provisioning.CreateLeaseRequest{}), "#!/bin/sh\n")
	data, err := sshboot.Secret(nil).UserData(provisioning.ExternalKey{}, "#!/bin/sh\nsleep 60\n"+account+"start-agent\n")
	require.NoError(t, err)
	_, hook, _ := strings.Cut(data, "#cloud-boothook\n")
	require.Contains(t, hook, account)
	require.NotRegexp(t, "sleep 60|start-agent", hook)
}
