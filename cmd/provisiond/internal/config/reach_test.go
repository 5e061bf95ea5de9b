package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// warningsIn returns the warnings about a whole file.
func warningsIn(t *testing.T, dir, text string) (all string) {
	t.Helper()
	f, err := Parse([]byte(text), filepath.Join(dir, "p.yaml"))
	require.NoError(t, err)
	for _, guess := range f.Warnings() {
		all += guess.String() + "\n"
	}
	return all
}

func TestAnAddressThatIsOfNoUseGetsAWarning(t *testing.T) {
	const (
		ec2, publicEC2 = "ec2: {region: eu-west-1}", "ec2: {region: eu-west-1, address: public}"
		vast           = "vastai: {tokenFile: token}"
		etcd           = `count: 1, needs: [g], command: [sh, -c, 'exec etcd --listen-client-urls http://$SWACTOR_HOSTS_G:2379']`
		redis          = `count: 1, command: [sh, -c, 'exec redis-server --bind "$SWACTOR_HOST"']`
		wildcard       = `count: 3, needs: [g], command: [sh, -c, 'exec db --listen 0.0.0.0 --advertise "$SWACTOR_HOST"']`
		half           = `count: 1, command: [sh, -c, 'exec db --listen-client-urls http://0.0.0.0:1 --listen-peer-urls "http://$SWACTOR_HOST:2"']`
		port           = `count: 1, command: [sh, -c, 'exec db --listen 0.0.0.0 --listen-port $PORT --advertise "$SWACTOR_HOST"']`
		gang           = "count: 4, membership: gang, command: [train]"
		cannotBind     = "the command of g seems to listen on that address"
	)
	for why, c := range map[string]struct {
		provider, group, want string
	}{
		"the default":             {ec2, etcd, ""},
		"a private address":       {"ec2: {region: eu-west-1, address: private}", etcd, ""},
		"IPv6":                    {"ec2: {region: eu-west-1, address: ipv6}", redis, ""},
		"a translated address":    {publicEC2, redis, "address: is public, and " + cannotBind},
		"all interfaces":          {publicEC2, wildcard, ""},
		"all interfaces for some": {publicEC2, half, cannotBind},
		"a port in a variable":    {publicEC2, port, ""},
		"an address of its own":   {"hetzner: {tokenFile: token, address: public}", redis, ""},
		"a gang on vast.ai":       {vast, gang, "groups.g: has to be reached by other machines"},
		"a gang of one":           {vast, "count: 1, membership: gang, command: [train]", ""},
		"workers on vast.ai":      {vast, "count: 4, command: [work]", ""},
	} {
		got := warningsIn(t, "", fmt.Sprintf("run: lab\nhome: {url: \"https://fleet.invalid:8443\"}\nproviders: {p: {%s}}\n"+
			"groups: {g: {shape: {image: a, instanceType: m7i.large}, %s}}", c.provider, c.group))
		assert.Contains(t, got, c.want, why)
		assert.Equal(t, c.want == "", got == "", "%s: %s", why, got)
	}
}

func TestAFileBesideThisOneIsNotOnTheMachines(t *testing.T) {
	dir := t.TempDir()
	path := write(t, dir, "work", "")
	write(t, dir, "work.sh", "")
	for command, warns := range map[string]bool{
		"[./work, -v]":                       true,
		"[python3, work]":                    true,
		`[sh, -c, "exec ./work -v"]`:         true,
		"[work.sh]":                          true,
		"[./other]":                          false,
		"[work]":                             false,
		"[" + path + "]":                     false,
		`[sh, -c, "cd /srv && exec ./work"]`: false,
		"[rq, work]":                         false,
	} {
		got := warningsIn(t, dir, head+"groups: {ci: {count: 1, command: "+command+"}}")
		assert.Equal(t, warns, strings.Contains(got, "groups.ci.command: runs "), "%s: %s", command, got)
	}
}

func TestNoExampleGetsAWarning(t *testing.T) {
	paths, err := filepath.Glob("../../examples/*.yaml")
	require.NoError(t, err)
	for _, path := range paths {
		f, err := Read(path)
		require.NoError(t, err)
		assert.Empty(t, f.Warnings(), path)
	}
}

func TestTheExampleOfEtcdIsSeenToBindItsAddress(t *testing.T) {
	text, err := os.ReadFile("../../examples/etcd/start.sh")
	require.NoError(t, err)
	f := parsed(t, head+fmt.Sprintf("groups: {etcd: {count: 3, membership: quorum, healthCommand: [ok], command: %q}}", text))
	assert.True(t, f.Groups[0].bindsOwnAddress())
}

func TestAShippedScriptIsReadForTheAddressThatItBinds(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "own.sh", `exec db --bind "$SWACTOR_HOST"`)
	write(t, dir, "all.sh", "# --bind $SWACTOR_HOST would fail\nexec db --bind 0.0.0.0 --advertise $SWACTOR_HOST")
	for keys, warns := range map[string]bool{
		`files: ., command: ./own.sh`:                   true,
		`files: ., command: sh "$SWACTOR_FILES/own.sh"`: true,
		`files: ., command: sh "$SWACTOR_FILES"/own.sh`: true,
		`files: ., command: ./all.sh`:                   false,
		`command: ./own.sh`:                             false,
	} {
		got := warningsIn(t, dir, "version: 3\nrun: lab\nhome: {url: \"https://10.0.0.5:8443\"}\nproviders: {p: {ec2: {region: eu-west-1, address: public}}}\n"+
			"groups: {g: {count: 1, shape: {image: a, instanceType: m7i.large}, "+keys+"}}")
		assert.Equal(t, warns, strings.Contains(got, "seems to listen on that address"), "%s: %s", keys, got)
	}
}
