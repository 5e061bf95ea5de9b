package hetznerprovisioning

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/hetzner/internal/hetznertest"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func adds(fields map[string]any) func(provisioning.CreateLeaseRequest) map[string]any {
	return func(provisioning.CreateLeaseRequest) map[string]any { return fields }
}

func script(provisioning.CreateLeaseRequest) string { return "#!/bin/sh\necho script" }

func created(t *testing.T, config Config, req provisioning.CreateLeaseRequest) hetznertest.Machine {
	p := newProject(t)
	_, err := p.open(t, config).CreateLease(t.Context(), req)
	require.NoError(t, err)
	return p.Live("")[0]
}

// Firewalls select servers by their labels.
func TestLabelsAreMerged(t *testing.T) {
	req := providertest.Request(group.Shape)
	req.Spec.Shape.ProviderLabels = map[string]string{"team": "a"}
	want := labelsOf(req.Key)
	want["team"], want["firewall"] = "a", "strict"
	for _, own := range []any{map[string]string{"firewall": "strict"}, map[string]any{"firewall": "strict", labelRun: "other"}} {
		require.Equal(t, want, created(t, Config{Server: adds(map[string]any{"labels": own})}, req).Labels)
	}
	_, err := newProject(t).open(t, Config{Server: adds(map[string]any{"labels": "a=b"})}).CreateLease(t.Context(), req)
	providertest.Failed(t, err, provisioning.ClassNotStarted, ErrConfig)
}

func TestUserDataIsMerged(t *testing.T) {
	req := providertest.Request(group.Shape)
	made := created(t, Config{UserData: "#cloud-config\npackages: [git]", Script: script, Server: adds(map[string]any{"user_data": "#!/bin/sh\necho own"})}, req)
	for _, part := range []string{"packages: [git]", "echo script", "echo own", "ed25519_private"} {
		require.Contains(t, made.UserData, part)
	}
	const ignition = `{"ignition": {"version": "3.4.0"}}`
	require.Equal(t, ignition, created(t, Config{Server: adds(map[string]any{"user_data": ignition})}, req).UserData)
}

func TestScriptNeedsNoKeys(t *testing.T) {
	p := newProject(t)
	provider, err := New(Config{Token: token, Script: script, URL: p.url, HTTPClient: providertest.Loopback()})
	require.NoError(t, err)
	fields, err := provider.describe(providertest.Request(group.Shape))
	require.NoError(t, err)
	require.NotContains(t, fields, "ssh_keys")
	require.Contains(t, fields["user_data"], "echo script")
	require.NotContains(t, fields["user_data"], "ssh")
}

func TestLocationFallsBack(t *testing.T) {
	req, config := providertest.Request(group.Shape), Config{Server: adds(map[string]any{"location": "nbg1"})}
	req.Spec.Shape.Region = "hel1"
	require.Equal(t, "hel1", created(t, config, req).Location)
	req.LastFailure = provisioning.OutOfCapacity
	require.Equal(t, "nbg1", created(t, config, req).Location)
	require.Equal(t, "hel1", created(t, Config{}, req).Location)
}

// https://github.com/kubermatic/machine-controller/issues/191
func TestRootPasswordDoesNotExpire(t *testing.T) {
	userData := func(config Config) any {
		config.Token, config.Script = token, script
		provider, err := New(config)
		require.NoError(t, err)
		fields, err := provider.describe(providertest.Request(group.Shape))
		require.NoError(t, err)
		return fields["user_data"]
	}
	require.Regexp(t, `(?s)chage -d .*echo script.*expire: false`, userData(Config{}))
	for _, config := range []Config{{SSHKey: "key"}, {Server: adds(map[string]any{"ssh_keys": []int{7}})}} {
		require.NotRegexp(t, "chage|chpasswd", userData(config), "there is no password")
	}
}
