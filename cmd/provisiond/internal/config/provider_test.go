package config

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/providers"
	"github.com/swactor/provisioning/phonehome"
)

// settingsOf has the least that each kind needs.
var settingsOf = map[providers.Kind]string{
	"local":     `{}`,
	"command":   `{program: [./rent], reads: [image, instanceType]}`,
	"ec2":       `{region: eu-west-1}`,
	"hetzner":   `{tokenFile: token}`,
	"vastai":    `{tokenFile: token}`,
	"azure":     `{subscription: s, resourceGroup: g, location: westeurope, subnet: /subscriptions/s/resourceGroups/g/providers/Microsoft.Network/virtualNetworks/n/subnets/a, sshKey: ssh-ed25519 AAAA}`,
	"gce":       `{project: p}`,
	"libvirt":   `{pool: default}`,
	"openstack": `{url: "https://keystone.invalid/v3", credentialId: a, secretFile: token}`,
	"vsphere":   `{url: "https://vcenter.invalid", user: a, passwordFile: token, folder: /DC/vm/fleet, pool: /DC/host/C/Resources}`,
}

// Each job system fits in 20 lines with each provider. A build without that provider names the tag.
func TestEverySystemWithEveryProvider(t *testing.T) {
	require.Len(t, settingsOf, reflect.TypeFor[providers.Choice]().NumField())
	for kind, settings := range settingsOf {
		var choice providers.Choice
		require.NoError(t, json.Unmarshal(fmt.Appendf(nil, `{%q: {}}`, kind), &choice))
		for system, jobs := range map[string]string{"slurm: {}": "node: CPUs=8", giteaSystem: "labels: [a]", githubSystem: "labels: [a]"} {
			text := fmt.Sprintf("run: a\nhome:\n  url: https://10.0.0.5:8443\nproviders:\n  p:\n    %s: %s\nsystems:\n  s:\n    %s\n"+
				"groups:\n  g:\n    shape: {image: a, instanceType: b}\n    jobs:\n      max: 5\n      %s\n", kind, settings, system, jobs)
			if kind == "local" {
				text += "    command: [start]\n"
			}
			require.LessOrEqual(t, strings.Count(text, "\n"), 20)
			f, err := Parse([]byte(text), "p.yaml")
			if !providers.IsBuilt(choice.Chosen()[kind]) {
				require.EqualError(t, err, fmt.Sprintf(`p.yaml:6: providers.p.%s: is not in this build of provisiond; install it with "go install -tags all"`, kind))
				continue
			}
			require.NoError(t, err)
			require.Equal(t, kind, f.Providers["p"].Kind)
		}
	}
}

// rentable is a provider with user data for all machines, and more for its group g.
type rentable struct {
	phonehome.Provider
	group provisioning.NodeGroupSpec
}

func open(t *testing.T, dir, provider, shape string) rentable {
	t.Helper()
	write(t, dir, "token", "the-token\n")
	write(t, dir, "all.sh", "#!/bin/sh\necho for-all\n")
	write(t, dir, "group.sh", "#!/bin/sh\necho for-group\n")
	f, err := Read(write(t, dir, "p.yaml", "run: a\nhome: {url: \"https://10.0.0.5\"}\nproviders: {p: {"+provider+", userDataFile: all.sh}}\n"+
		"groups: {g: {count: 1, command: [a], userDataFile: group.sh, shape: "+shape+"}}"))
	require.NoError(t, err)
	opened, err := f.Providers["p"].Open(t.Context(), Site{Dir: dir, Script: func(provisioning.CreateLeaseRequest) string { return "#!/bin/sh\necho of-site\n" }})
	require.NoError(t, err)
	return rentable{opened, f.Groups[0].Spec}
}

// create asks for a machine, which the test's server refuses once it has seen the request.
func (r rentable) create(t *testing.T) {
	t.Helper()
	_, err := r.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: provisioning.ExternalKey{Run: "a", Node: "g-0", Attempt: 1},
		Spec: provisioning.LogicalNodeSpec{RunID: "a", GroupID: "g", Node: "g-0", Shape: r.group.Shape}})
	require.Error(t, err)
	t.Log(err)
}

var mimeParts = regexp.MustCompile(`(?m)(^[A-Za-z0-9+/=]{16,}\r?\n)+([A-Za-z0-9+/=]*\r?\n)?`)

func requireUserData(t *testing.T, data string) {
	t.Helper()
	if unzipped, err := gzip.NewReader(bytes.NewReader([]byte(data))); err == nil {
		text, err := io.ReadAll(unzipped)
		require.NoError(t, err)
		data = string(text)
	}
	for _, part := range mimeParts.FindAllString(data, -1) {
		if text, err := base64.StdEncoding.DecodeString(part); err == nil {
			data += string(text)
		}
	}
	for _, want := range []string{"for-all", "for-group", "of-site"} {
		require.Equal(t, 1, strings.Count(data, want), "%s in %s", want, data)
	}
	require.Regexp(t, `(?s)for-all.*for-group.*of-site`, data, "the order is the same with each provider")
}

func decoded(t *testing.T, text string) string {
	t.Helper()
	data, err := base64.StdEncoding.DecodeString(text)
	require.NoError(t, err)
	return string(data)
}

func TestEC2(t *testing.T) {
	launches := make(chan url.Values, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch action := r.FormValue("Action"); action {
		case "RunInstances":
			launches <- r.Form
			http.Error(w, "<Response><Errors><Error><Code>InvalidParameterValue</Code></Error></Errors></Response>", http.StatusBadRequest)
		case "DescribeImages":
			fmt.Fprint(w, `<DescribeImagesResponse><imagesSet><item><imageId>ami-1</imageId><rootDeviceName>/dev/xvda</rootDeviceName><rootDeviceType>ebs</rootDeviceType>
				<blockDeviceMapping><item><deviceName>/dev/xvda</deviceName><ebs><volumeSize>8</volumeSize></ebs></item></blockDeviceMapping></item></imagesSet></DescribeImagesResponse>`)
		default:
			fmt.Fprintf(w, "<%sResponse><reservationSet/></%[1]sResponse>", action)
		}
	}))
	defer server.Close()
	for name, value := range map[string]string{"AWS_ENDPOINT_URL_EC2": server.URL, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "false",
		"AWS_ACCESS_KEY_ID": "fake", "AWS_SECRET_ACCESS_KEY": "fake", "AWS_EC2_METADATA_DISABLED": "true", "AWS_PROFILE": ""} {
		t.Setenv(name, value)
	}
	open(t, t.TempDir(), "ec2: {region: eu-west-1, subnet: subnet-1, securityGroups: [sg-1], instanceProfile: role, sshKey: ops}",
		"{image: ami-1, instanceType: m7i.large}").create(t)
	require.Len(t, launches, 1)
	launch := <-launches
	for key, want := range map[string]string{"SubnetId": "subnet-1", "SecurityGroupId.1": "sg-1", "IamInstanceProfile.Name": "role", "KeyName": "ops",
		"MetadataOptions.HttpTokens": "required", "BlockDeviceMapping.1.Ebs.DeleteOnTermination": "true"} {
		require.Equal(t, want, launch.Get(key), "%s in %v", key, launch)
	}
	requireUserData(t, decoded(t, launch.Get("UserData")))
}

func TestHetzner(t *testing.T) {
	type create struct {
		Networks, Firewalls json.RawMessage
		UserData            string `json:"user_data"`
		token               string
	}
	creates := make(chan create, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if c := (create{token: r.Header.Get("Authorization")}); json.NewDecoder(r.Body).Decode(&c) == nil {
			creates <- c
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprint(w, `{"error": {"code": "invalid_input"}}`)
			return
		}
		fmt.Fprint(w, `{"servers": []}`)
	}))
	defer server.Close()
	open(t, t.TempDir(), `hetzner: {tokenFile: token, url: "`+server.URL+`", networks: [7], firewalls: [8]}`, "{image: debian-12, instanceType: cx23}").create(t)
	require.Len(t, creates, 1)
	c := <-creates
	require.Equal(t, "Bearer the-token", c.token)
	require.JSONEq(t, `[7]`, string(c.Networks))
	require.JSONEq(t, `[{"firewall": 8}]`, string(c.Firewalls))
	requireUserData(t, c.UserData)
}

func TestVastAI(t *testing.T) {
	scripts := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var create struct{ Onstart string }
		if json.NewDecoder(r.Body).Decode(&create) == nil && create.Onstart != "" && r.Header.Get("Authorization") == "Bearer the-token" {
			scripts <- create.Onstart
			http.Error(w, `{"success": false, "error": "invalid_args"}`, http.StatusUnauthorized)
			return
		}
		fmt.Fprint(w, `{"success": true, "instances": [], "offers": [{"id": 1, "machine_id": 1, "dph_total": 0.1, "num_gpus": 1, "rentable": true}]}`)
	}))
	defer server.Close()
	open(t, t.TempDir(), `vastai: {tokenFile: token, url: "`+server.URL+`"}`, "{image: debian, maxPricePerHour: 1}").create(t)
	require.Len(t, scripts, 1)
	requireUserData(t, <-scripts)
}

func TestCommandLiesBesideTheFile(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Chmod(write(t, dir, "rent", "#!/bin/sh\n[ $1 = create ] || exec echo []\ncat >\"$0.stdin\"\nexit 1\n"), 0o700))
	open(t, dir, "command: {program: [./rent], shell: true}", "{}").create(t)
	data, err := os.ReadFile(filepath.Join(dir, "rent.stdin"))
	require.NoError(t, err)
	requireUserData(t, string(data))
}

func TestFilesOfAProvider(t *testing.T) {
	dir := t.TempDir()
	f, err := Read(write(t, dir, "p.yaml", `run: a
home: {url: "https://10.0.0.5"}
providers: {p: {hetzner: {tokenFile: token, url: "https://hetzner.invalid"}}}
groups: {g: {count: 1, command: [a], userDataFile: data}}`))
	require.NoError(t, err)
	p := f.Providers["p"]
	write(t, dir, "data", "packages: [curl]\n")
	_, err = p.Open(t.Context(), Site{})
	require.Regexp(t, `p.yaml:3: providers.p.hetzner.tokenFile: no such file.*\n.*p.yaml:4: groups.g.userDataFile: .*begin it with #cloud-config`, err)
}
