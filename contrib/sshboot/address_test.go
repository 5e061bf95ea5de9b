package sshboot

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPreferPrivateAddressFallsBack(t *testing.T) {
	require.True(t, PreferPrivateAddress.Valid())
	require.Equal(t, "private", PreferPrivateAddress.Choose("public", "private", "ipv6"))
	require.Equal(t, "public", PreferPrivateAddress.Choose("public", "", "ipv6"))
	require.Equal(t, "ipv6", PreferPrivateAddress.Choose("", "", "ipv6"))
}
