//go:build all

package config

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/cmd/provisiond/internal/providers"
	"github.com/swactor/provisioning/phonehome"
)

// These providers take the settings, and make no call until they are used. The credentials are fake,
// so that no SDK looks for others.
func TestLargeProvidersOpen(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", write(t, dir, "google.json", `{"type": "authorized_user", "client_id": "a", "client_secret": "b", "refresh_token": "c"}`))
	t.Setenv("GCE_METADATA_HOST", "127.0.0.1:0")
	t.Setenv("AZURE_TOKEN_CREDENTIALS", "EnvironmentCredential")
	for _, name := range []string{"AZURE_TENANT_ID", "AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET"} {
		t.Setenv(name, "fake")
	}
	for _, kind := range []providers.Kind{"azure", "gce", "libvirt", "vsphere"} {
		provider := open(t, dir, string(kind)+": "+settingsOf[kind], "{}").Provider
		require.NotNil(t, provider, kind)
		_, canStop := provider.(phonehome.Switcher)
		require.Equal(t, kind == "gce", canStop, kind)
	}
}

func TestOpenStack(t *testing.T) {
	type create struct {
		Networks       json.RawMessage
		SecurityGroups json.RawMessage `json:"security_groups"`
		UserData       string          `json:"user_data"`
	}
	creates, logins := make(chan create, 1), make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body struct {
			Auth   json.RawMessage
			Server create
		}
		w.Header().Set("Content-Type", "application/json")
		switch {
		case json.NewDecoder(r.Body).Decode(&body) != nil:
			fmt.Fprint(w, `{"servers": [], "flavors": [{"id": "small", "name": "small"}], "version": {"id": "v2.1", "status": "CURRENT"}}`)
		case body.Auth != nil:
			logins <- string(body.Auth)
			w.Header().Set("X-Subject-Token", "session")
			w.WriteHeader(http.StatusCreated)
			fmt.Fprintf(w, `{"token": {"catalog": [{"type": "compute", "endpoints": [{"interface": "public", "region": "one", "url": "http://%s/v2.1"}]}]}}`, r.Host)
		default:
			creates <- body.Server
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
	defer server.Close()
	open(t, t.TempDir(), `openstack: {url: "`+server.URL+`/v3", region: one, credentialId: id, secretFile: token, networks: [net], securityGroups: [fleet]}`,
		"{image: 70a599e0-31e7-49b7-b260-868f441e862b, instanceType: small}").create(t)
	require.Contains(t, <-logins, `"application_credential":{"id":"id","secret":"the-token"}`)
	require.Len(t, creates, 1)
	c := <-creates
	require.JSONEq(t, `[{"uuid": "net"}]`, string(c.Networks))
	require.JSONEq(t, `[{"name": "fleet"}]`, string(c.SecurityGroups))
	requireUserData(t, decoded(t, c.UserData))
}
