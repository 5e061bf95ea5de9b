package vastprovisioning

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/phonehome"
)

func TestGroupWithTooLongAScriptIsRefused(t *testing.T) {
	home := phonehome.Config{URL: "https://fleet.invalid/home", Secret: make([]byte, 32)}
	provider, err := New(Config{APIKey: apiKey, Script: home.Script})
	require.NoError(t, err)
	backend, err := phonehome.New(provider, home)
	require.NoError(t, err)
	g := group
	g.Boot.StartSwactorCommand = "agent"
	require.Empty(t, backend.ValidateGroup(g))
	g.Boot.Env = map[string]string{"SETTINGS": strings.Repeat("x", 3000)}
	faults := backend.ValidateGroup(g)
	require.Len(t, faults, 1)
	require.Contains(t, faults[0].Problem, "vast.ai takes 4048")
}

func TestScriptAtTheLimit(t *testing.T) {
	refuses := func(script func(provisioning.CreateLeaseRequest) string) bool {
		provider, err := New(Config{APIKey: apiKey, Script: script})
		require.NoError(t, err)
		return len(provider.ValidateGroup(group)) > 0
	}
	require.False(t, refuses(func(provisioning.CreateLeaseRequest) string { return strings.Repeat("é", maxScript) }))
	require.True(t, refuses(func(provisioning.CreateLeaseRequest) string { return strings.Repeat("x", maxScript+1) }))
	require.False(t, refuses(func(provisioning.CreateLeaseRequest) string { panic("no such attempt") }))
}

// The host needs 15 minutes to pull the image.
func TestShortEndpointTimeoutIsLogged(t *testing.T) {
	for timeout, warnings := range map[time.Duration]int{10 * time.Minute: 1, 0: 0, time.Hour: 0} {
		synctest.Test(t, func(t *testing.T) {
			server, log, g := newServer(10), new(strings.Builder), group
			server.BootAfter(1e9)
			provider := wired(t, server, Config{})
			provider.warnings.Logger, g.Count = slog.New(slog.NewTextHandler(log, nil)), 1
			cluster := providertest.Start(t, provisioning.ControllerConfig{Retry: provisioning.RetryPolicy{EndpointTimeout: timeout}}, provider, g, 0)
			time.Sleep(15 * time.Minute)
			server.SetStatus(server.Instances()[0].ID, "running")
			cluster.Up()
			require.NoError(t, cluster.Teardown(t.Context()))
			require.Equal(t, warnings, strings.Count(log.String(), "set the endpoint timeout"))
		})
	}
}
