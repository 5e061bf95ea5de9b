package config

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

var shortScript = Site{Script: func(provisioning.CreateLeaseRequest) string { return "#!/bin/sh\n" }}

// randomScript returns a script of about so many KiB, which compression shortens by only a third.
func randomScript(kib int) string {
	text := "#!/bin/sh\n"
	for len(text) < kib<<10 {
		text += "#" + rand.Text() + "\n"
	}
	return text
}

func TestUserDataThatNoCreateCouldSendIsRefused(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:0")
	const hetzner, ec2 = `hetzner: {tokenFile: token, url: "http://127.0.0.1:0"}`, "ec2: {region: eu-west-1}"
	for why, c := range map[string]struct{ provider, all, group, refusal string }{
		"two that fit":            {hetzner, randomScript(14), randomScript(14), ""},
		"two that fit one by one": {hetzner, randomScript(17), randomScript(17), `p.yaml:4: groups.g.userDataFile: is too long for the provider p: .* limit is 32 KiB`},
		"the provider's alone":    {hetzner, randomScript(33), "", `p.yaml:3: providers.p.userDataFile: .* limit is 32 KiB`},
		"one that EC2 packs":      {ec2, "#!/bin/sh\n", "#cloud-config\n" + strings.Repeat("# again\n", 10_000), ""},
		"one that it cannot":      {ec2, "#!/bin/sh\n", randomScript(30), `groups.g.userDataFile: .* after compression, .*limit is 16 KiB`},
		"a compressed one":        {hetzner, "#!/bin/sh\n", "\x1f\x8b\x08\x00", `groups.g.userDataFile: is not text in UTF-8`},
	} {
		dir, group := t.TempDir(), ""
		write(t, dir, "token", "the-token")
		write(t, dir, "all", c.all)
		if write(t, dir, "group", c.group); c.group != "" {
			group = ", userDataFile: group"
		}
		f, err := Read(write(t, dir, "p.yaml", "run: a\nhome: {url: \"https://10.0.0.5\"}\nproviders: {p: {"+c.provider+", userDataFile: all}}\n"+
			"groups: {g: {count: 1, command: [a]"+group+"}}"))
		require.NoError(t, err, why)
		if _, err = f.Providers["p"].Open(t.Context(), shortScript); c.refusal == "" {
			require.NoError(t, err, why)
		} else {
			require.Regexp(t, c.refusal, err, why)
		}
	}
}

// A halted rollout rents from the provider that the group has left.
func TestAProviderHasTheUserDataOfGroupsThatDoNotNameIt(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "token", "the-token")
	write(t, dir, "script", "#!/bin/sh\n")
	write(t, dir, "config", "#cloud-config\n")
	f, err := Read(write(t, dir, "p.yaml", `run: a
home: {url: "https://10.0.0.5"}
providers: {old: {local: {}}, new: {hetzner: {tokenFile: token}}}
groups:
  moved: {provider: new, count: 1, command: [a], userDataFile: script}
  other: {provider: new, count: 1, command: [a], userDataFile: config}`))
	require.NoError(t, err)
	in, err := f.Providers["old"].inputs()
	require.NoError(t, err, "it cannot run a cloud-config, and need not")
	require.Equal(t, map[provisioning.NodeGroupID]string{"moved": "#!/bin/sh\n"}, in.GroupData)
}

// The group has moved on, and its file now suits only its new provider.
func TestAProviderThatHasLeftOpensWithoutTheUserDataOfItsGroups(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "data", "#cloud-config\n")
	earlier, err := Read(write(t, dir, "p.yaml", "run: a\nhome: {url: \"https://10.0.0.5\"}\nproviders: {old: {local: {}}}\n"+
		"groups: {g: {count: 1, command: [a], userDataFile: data}}"))
	require.NoError(t, err)
	_, err = earlier.Providers["old"].inputs()
	require.ErrorContains(t, err, "must be a shell script")
	_, err = earlier.Providers["old"].Unused().inputs()
	require.NoError(t, err)
}
