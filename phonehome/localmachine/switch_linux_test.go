//go:build scripts

package localmachine

import (
	"context"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

func TestAStopKeepsOnlyTheDirectory(t *testing.T) {
	t.Parallel()
	dir, req := t.TempDir(), p.FollowRequest{Key: key}
	provider := open(t, dir, `printf '#!/bin/sh\necho $GREETING >>boots\n' >"$PHONEHOME_PER_BOOT/hook" && chmod +x "$PHONEHOME_PER_BOOT/hook"
`+scattered)
	m := create(t, provider, key)
	pids := words(t, m.path("pids"), scatteredCount)
	require.NoError(t, provider.SwitchOn(t.Context(), req), "it runs already")
	for starts := 1; starts <= 2; starts++ {
		until(t, func() bool { return provider.SwitchOff(t.Context(), req) == nil })
		require.Zero(t, living(pids))
		require.True(t, list(t, provider, "r")[0].Dead)

		provider = open(t, dir, "") // in a new process
		require.NoError(t, provider.SwitchOn(t.Context(), req))
		require.NoError(t, provider.SwitchOn(t.Context(), req))
		require.False(t, list(t, provider, "r")[0].Dead)
		require.Equal(t, "hello", words(t, m.path("boots"), starts)[starts-1])
	}
	words(t, m.path("pids"), scatteredCount) // the user data has run once

	late, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, provider.SwitchOn(late, req), p.ErrNotStarted)
	destroy(t, provider, key)
	require.ErrorIs(t, provider.SwitchOff(t.Context(), req), p.ErrLeaseLost)
	require.ErrorIs(t, provider.SwitchOn(t.Context(), req), p.ErrLeaseLost)
}

func TestAMachineThatIsStoppingDoesNotCountAsStoppedOrStarted(t *testing.T) {
	provider, req := open(t, t.TempDir(), ""), p.FollowRequest{Key: key}
	m := provider.machineOf(key)
	require.NoError(t, os.Mkdir(m.dir, 0o700))
	dir, err := os.Open(m.dir)
	require.NoError(t, err)
	defer dir.Close()
	require.NoError(t, lock(dir)) // as its first process does
	require.ErrorIs(t, provider.SwitchOff(t.Context(), req), p.ErrStillWorking)
	require.ErrorIs(t, provider.SwitchOn(t.Context(), req), p.ErrStillWorking)
}
