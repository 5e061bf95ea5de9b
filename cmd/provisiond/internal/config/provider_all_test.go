//go:build all

package config

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/providers"
	"github.com/swactor/provisioning/phonehome"
)

func fakeGoogle(t *testing.T, dir string) {
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", write(t, dir, "google.json", `{"type": "authorized_user", "client_id": "a", "client_secret": "b", "refresh_token": "c"}`))
	t.Setenv("GCE_METADATA_HOST", "127.0.0.1:0")
}

// These providers take the settings, and make no call until they are used. The credentials are fake,
// so that no SDK looks for others.
func TestLargeProvidersOpen(t *testing.T) {
	dir := t.TempDir()
	fakeGoogle(t, dir)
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

func TestGCERefusesWhatAnImageWithoutCloudInitCannotDo(t *testing.T) {
	dir := t.TempDir()
	fakeGoogle(t, dir)
	write(t, dir, "script", "#!/bin/sh\n")
	write(t, dir, "python", "#!/usr/bin/env python3\n")
	write(t, dir, "config", "#cloud-config\n")
	const debian, ubuntu = "projects/debian-cloud/global/images/family/debian-12", "projects/ubuntu-os-cloud/global/images/family/ubuntu-2204-lts"
	for _, c := range []struct {
		settings, all, group, image string
		refusal                     string
	}{
		{"", "script", "script", debian, ""},
		{"", "config", "config", ubuntu, ""},
		{"", "config", "script", debian, "groups.g.shape.image: has no cloud-init, which user data other than a shell script needs: use Ubuntu, or machines that phone home and have only shell scripts"},
		{"", "script", "config", debian, "has no cloud-init"},
		{"", "script", "python", debian, "has no cloud-init"},
		{", noCloudInit: true", "script", "config", ubuntu, "groups.g.userDataFile: must be a shell script"},
		{", subnet: regions/europe-west1/subnetworks/a", "script", "config", ubuntu, "groups.g.shape.zone: must be in the region of the subnetwork"},
	} {
		f, err := Read(write(t, dir, "p.yaml", fmt.Sprintf("run: a\nhome: {url: \"https://10.0.0.5\"}\nproviders: {p: {gce: {project: p%s}, userDataFile: %s}}\n"+
			"groups: {g: {count: 1, command: [a], userDataFile: %s, shape: {image: %s, instanceType: e2-small, zone: us-central1-a}}}", c.settings, c.all, c.group, c.image)))
		require.NoError(t, err, c)
		opened, err := f.Providers["p"].Open(t.Context(), shortScript)
		if err == nil {
			group := f.Groups[0].Spec
			require.Equal(t, c.image == debian, len(opened.(phonehome.Switcher).ValidateSwitch(group)) > 0, "a reserve is refused: %v", c)
			if faults := opened.(provisioning.GroupValidator).ValidateGroup(group); len(faults) > 0 {
				faults[0].Group = group.GroupID // as the controller does
				err = f.Locate(&provisioning.ShapeError{Faults: faults})
			}
		}
		if c.refusal == "" {
			require.NoError(t, err, c)
		} else {
			require.ErrorContains(t, err, c.refusal, c)
		}
	}
}

// silentNova is a cloud whose Keystone accepts the login, and whose Nova never answers.
type silentNova struct{ asked bool }

func (s *silentNova) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPost {
		s.asked = true
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	w.Header().Set("X-Subject-Token", "session")
	w.WriteHeader(http.StatusCreated)
	fmt.Fprint(w, `{"token": {"catalog": [{"type": "compute", "endpoints": [{"interface": "public", "region": "one", "url": "http://127.0.0.1:0/compute"}]}]}}`)
	return w.Result(), nil
}

// If its URL has no version, the SDK asks Nova without a context. Only the timeout of the client then ends that call.
func TestOpenStackThatDoesNotAnswerHoldsNothingUp(t *testing.T) {
	dir, cloud, transport := t.TempDir(), &silentNova{}, http.DefaultTransport
	http.DefaultTransport = cloud
	defer func() { http.DefaultTransport = transport }()
	write(t, dir, "token", "the-token\n")
	f, err := Read(write(t, dir, "p.yaml", `run: a
home: {url: "https://10.0.0.5"}
providers: {p: {openstack: {url: "http://127.0.0.1:0/v3", region: one, credentialId: id, secretFile: token}}}
groups: {g: {count: 1, command: [a], shape: {image: 70a599e0-31e7-49b7-b260-868f441e862b, instanceType: small}}}`))
	require.NoError(t, err)
	synctest.Test(t, func(t *testing.T) { // which fails if Open waits for ever
		_, err := f.Providers["p"].Open(t.Context(), shortScript)
		require.ErrorContains(t, err, context.DeadlineExceeded.Error()) // the rest depends on which of two timers in net/http is first
		require.True(t, cloud.asked)
	})
}
