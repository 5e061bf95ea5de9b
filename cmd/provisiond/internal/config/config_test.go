package config

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
)

const (
	// head has three lines.
	head         = "run: test\nhome: {url: \"https://10.0.0.5:8443\"}\nproviders: {here: {command: {program: [rent]}}}\n"
	giteaSystem  = `gitea: {url: "https://git.invalid", scope: acme, tokenFile: token}`
	githubSystem = `github: {url: "https://hub.invalid", scope: acme/app, tokenFile: token}`
)

func parsed(t *testing.T, text string) *File {
	t.Helper()
	f, err := Parse([]byte(text), "p.yaml")
	require.NoError(t, err)
	require.NoError(t, validate(f.Text), "an editor would mark this file")
	return f
}

func write(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestMixedExample(t *testing.T) {
	f, err := Read("../../examples/mixed.yaml")
	require.NoError(t, err)
	var ids []provisioning.NodeGroupID
	for _, g := range f.Shape().Groups {
		ids = append(ids, g.GroupID)
	}
	require.Equal(t, []provisioning.NodeGroupID{"gpu", "small", "large", "cache"}, ids)
	require.Equal(t, 12.5, f.Shape().MaxSpendPerHour)
	require.Equal(t, []ci.Group{{ID: "small", Labels: []string{"linux"}}, {ID: "large", Labels: []string{"linux", "large"}, Requires: []string{"large"}}},
		f.Systems["git"].Groups)
	require.Equal(t, "gitea, https://git.example.com, scope acme", f.Systems["git"].Place)
	require.Equal(t, "ec2, region eu-west-1", f.Providers["aws"].Place)
	require.Equal(t, []provisioning.ProviderKind{"aws", "hz"}, f.Group("small").Providers())
	require.Equal(t, agents.Config{Group: "small", Max: 20, Warm: 1, ZeroAfter: 12 * time.Hour}, f.Group("small").ScalerConfig(nil, time.Time{}))
	require.Zero(t, f.Group("small").Spec.Rollout)
	require.Equal(t, 2, f.Group("cache").Spec.Count)
	require.Equal(t, "20G", f.Group("cache").Spec.Boot.Env["CACHE_SIZE"])
	require.Nil(t, f.Group("none"))

	cloud, err := f.Group("gpu").Cloud()
	require.NoError(t, err)
	require.Equal(t, "NodeName=gpu[0-7] CPUs=8 RealMemory=30000 Gres=gpu:1 State=CLOUD\n", cloud.Line())
	_, err = f.Group("cache").Cloud()
	require.Error(t, err)
}

func TestGroupsInOneLineKeepTheirOrder(t *testing.T) {
	f := parsed(t, head+"groups: {z: &g {count: 1, command: [a]}, a: *g, m: {<<: *g, count: 3}}")
	var got []string
	for _, g := range f.Groups {
		got = append(got, fmt.Sprint(g.Spec.GroupID, " ", g.Spec.Provider, " ", g.Spec.Count))
	}
	require.Equal(t, []string{"z here 1", "a here 1", "m here 3"}, got)
}

func TestHomeDefaults(t *testing.T) {
	for keys, want := range map[string]string{
		`url: "https://10.0.0.5:8443/"`:                               "https://10.0.0.5:8443 :8443 self",
		`url: "https://a.example/home"`:                               "https://a.example/home :443 self",
		`url: "https://[::1]:8443"`:                                   "https://[::1]:8443 [::1]:8443 self",
		`url: "http://127.0.0.1:8080"`:                                "http://127.0.0.1:8080 127.0.0.1:8080 proxy",
		`url: "https://a.example", certFile: c, keyFile: k`:           "https://a.example :443 files",
		`url: "https://a.example", tls: proxy, listen: "10.0.0.5:80"`: "https://a.example 10.0.0.5:80 proxy",
	} {
		h := parsed(t, "run: a\ngroups: {}\nhome: {"+keys+"}").Home
		require.Equal(t, want, fmt.Sprint(h.URL, " ", h.Listen, " ", h.TLS))
	}
}

func TestState(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct{ line, ofSystemd, want string }{
		{"", "", dir + "/p.state"},
		{"", "/var/lib/a:/var/lib/b", "/var/lib/a"},
		{"state: data # a comment\n", "/var/lib/a", dir + "/data"},
		{"\"state\": '/srv/a b'\r\n", "", "/srv/a b"},
		{"state:\n  /srv/below\n", "", "/srv/below"},
	} {
		t.Setenv("STATE_DIRECTORY", c.ofSystemd)
		f, err := Read(write(t, dir, "p.yaml", head+c.line+"groups: {}"))
		require.NoError(t, err)
		require.Equal(t, c.want, f.State)
		for _, text := range []string{head + c.line + "grups: 5", "run: [\n" + c.line + "groups: {\n  state: wrong", c.line + "broken: {", c.line} {
			state, err := FindState(write(t, dir, "p.yaml", text))
			require.NoError(t, err, text)
			require.Equal(t, c.want, state, text)
		}
	}
	state, err := FindState(write(t, dir, "p.yaml", "state: /srv\n  run: indented by mistake"))
	require.NoError(t, err)
	require.Equal(t, "/srv", state)
	for _, text := range []string{"run: a\nstate: \"/srv", "run: a\nstate: [a]", "run: a\nstate:"} {
		_, err := FindState(write(t, dir, "p.yaml", text))
		require.ErrorContains(t, err, "p.yaml:2: state: cannot be read", text)
	}
	_, err = FindState(filepath.Join(dir, "none"))
	require.ErrorIs(t, err, fs.ErrNotExist)
}

func TestLaterFaultsGetTheirLines(t *testing.T) {
	f := parsed(t, head+"groups:\n  a:\n    count: 1\n    command: [a]\n    shape:\n      image: b")
	err := f.Errorf(f.Groups[0].Key+".shape.zone", "is %w", fs.ErrClosed)
	require.EqualError(t, err, "p.yaml:8: groups.a.shape.zone: is file already closed")
	require.ErrorIs(t, err, fs.ErrClosed)
	require.Equal(t, err, f.Locate(err))
	require.NoError(t, f.Locate(nil))

	err = f.Locate(fmt.Errorf("wrapped: %w", &provisioning.ShapeError{Faults: []provisioning.ShapeFault{
		{Group: "a", Field: "shape.image", Problem: "is unknown"},
		{Group: "a", Field: "boot.args", Problem: "is too long"},
		{Position: -1, Field: "runId", Problem: "is taken"},
	}}))
	require.EqualError(t, err, "p.yaml:1: run: is taken\np.yaml:7: groups.a.command: is too long\np.yaml:9: groups.a.shape.image: is unknown")
}

func TestHugeFilesAreRefused(t *testing.T) {
	_, err := Read("/dev/zero")
	require.ErrorContains(t, err, "/dev/zero:1: the file has more than 1 MiB")

	bomb := "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n"
	for i := 1; i < 30; i++ {
		bomb += fmt.Sprintf("a%d: &a%[1]d [%s]\n", i, strings.Repeat(fmt.Sprintf("*a%d, ", i-1), 10))
	}
	twice := "a: &a " + strings.Repeat("x", MaxSize*2/3) + "\nb: *a"
	for _, text := range []string{bomb, twice} {
		_, err = Parse([]byte(text), "p.yaml")
		require.Regexp(t, "the file expands to more than .*; use fewer aliases", err)
	}

	var many strings.Builder
	for i := range 20_000 {
		fmt.Fprintf(&many, "  g%d: {}\n", i)
	}
	_, err = Parse([]byte(head+"groups:\n"+many.String()), "p.yaml")
	require.EqualError(t, err, "p.yaml:4: groups: has 20000 entries; at most 500 are allowed")

	_, err = Parse([]byte(head+"groups:\n  a:\n    env:\n"+strings.NewReplacer("  g", "      V", "{}", "a").Replace(many.String())), "p.yaml")
	require.EqualError(t, err, "p.yaml:6: groups.a.env: has 20000 entries; at most 500 are allowed")
}

func TestKeepWarmReachesTheScaler(t *testing.T) {
	file, err := parseEdited("", "max: 9}", "max: 9, warm: 1, keepWarm: true}")
	require.NoError(t, err)
	require.True(t, file.Group("ci").ScalerConfig(nil, time.Time{}).KeepWarm)
}
