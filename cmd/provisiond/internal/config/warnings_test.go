package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// soundFile has no warning. The tests edit it.
const soundFile = `run: lab
home: {url: "https://10.0.0.5:8443"}
providers: {aws: {ec2: {region: eu-west-1}}}
systems: {git: {gitea: {url: "https://git.example.com", scope: acme, tokenFile: token}}}
groups:
  ci:
    shape: {image: ami-0a1b2c3d, instanceType: m7i.large}
    jobs: {labels: [linux], max: 9}
`

func parseEdited(dir string, edits ...string) (*File, error) {
	f, err := Parse([]byte(strings.NewReplacer(edits...).Replace(soundFile)), filepath.Join(dir, "p.yaml"))
	if err != nil {
		return nil, err
	}
	return f, validate(f.Text)
}

// warningsOf returns a line for each warning, without the name of the file.
func warningsOf(t *testing.T, dir string, edits ...string) string {
	file, err := parseEdited(dir, edits...)
	require.NoError(t, err, "a file that a release accepts stays accepted")
	var text strings.Builder
	for _, w := range file.Warnings() {
		fmt.Fprintf(&text, "%d: %s: %s\n", w.Line, w.Key, w.Problem)
	}
	return text.String()
}

func inJobs(keys string) []string  { return []string{"max: 9", "max: 9, " + keys} }
func inGroup(keys string) []string { return []string{"max: 9}\n", "max: 9}\n    " + keys + "\n"} }
func atTop(keys string) []string   { return []string{"max: 9}\n", "max: 9}\n" + keys + "\n"} }

var asSlurm = []string{`gitea: {url: "https://git.example.com", scope: acme, tokenFile: token}`, "slurm: {}", "labels: [linux]", "node: CPUs=1"}

func TestEachZeroThatMeansADefaultGetsAWarning(t *testing.T) {
	cases := map[string][]string{
		"9: maxSpendPerHour: is 0, which means no cap":                  atTop("maxSpendPerHour: 0"),
		"2: home.interval: is 0, which means 10s":                       {`8443"`, `8443", interval: 0s`},
		"4: systems.git.github.runnerGroup: is 0":                       {"gitea: {", "github: {repositories: [app], runnerGroup: 0, "},
		"8: groups.ci.jobs.idleTime: is 0, which means 10m":             inJobs("idleTime: 0s"),
		"8: groups.ci.jobs.maxJobTime: is 0, which means 24h":           inJobs("maxJobTime: 00:00:00"),
		"8: groups.ci.jobs.offlineTime: is 0, which means 5m":           inJobs("offlineTime: 0"),
		"8: groups.ci.jobs.zeroAfter: is 0, which means never":          inJobs("zeroAfter: 0d"),
		"9: groups.ci.rollout.haltAfter: is 0, which means 3":           inGroup("rollout: {haltAfter: 0}"),
		"9: groups.ci.rollout.surge: is 0, which means 1":               inGroup("rollout: {surge: 0%, maxUnavailable: 0}"),
		"9: groups.ci.rollout.maxUnavailable: is 0":                     append(inGroup("rollout: {maxUnavailable: 0}"), asSlurm...),
		"9: groups.ci.health.toleranceSeconds: is 0, which means 10m":   inGroup("health: {toleranceSeconds: 0}"),
		"9: groups.ci.health.maxUnreplaced: is 0, which means no limit": inGroup("health: {maxUnreplaced: 0}"),
		"9: groups.ci.health.maxAgeSeconds: is 0":                       inGroup("health: {maxAgeSeconds: 0.0s}"),
		"9: groups.ci.capacity.returnAfterSeconds: is 0":                inGroup("capacity: {returnAfterSeconds: 0}"),
		"9: groups.ci.capacity.alternatives[1].pricePerHour: is 0":      inGroup("capacity: {alternatives: [{name: a, pricePerHour: 0.01}, {name: b, shape: {zone: b}, pricePerHour: 0.0}]}"),
		"9: groups.ci.capacity.alternatives[0].shape.diskGB: is 0":      inGroup("capacity: {alternatives: [{name: a, shape: {diskGB: 0}}]}"),
		"7: groups.ci.shape.diskGB: is 0":                               {"m7i.large", "m7i.large, diskGB: 0"},
	}
	assert.Len(t, cases, len(zeroMeanings))
	for want, edits := range cases {
		got := warningsOf(t, "", edits...)
		assert.Contains(t, got, want)
		assert.Equal(t, 1, strings.Count(got, "\n"), got)
	}
}

func TestAValueThatMisleadsGetsAWarning(t *testing.T) {
	const priced = "capacity: {alternatives: [{name: a, pricePerHour: 30}]}\nmaxSpendPerHour: "
	for want, edits := range map[string][]string{
		"9: groups.ci.env.PATH: has a variable":                                                      inGroup(`env: {PATH: "$PATH:/opt/bin"}`),
		"9: groups.ci.env.PYTHONPATH: has a variable or a ~":                                         inGroup(`env: {PYTHONPATH: "/opt:~/lib"}`),
		"8: groups.ci.jobs.labels[0]: has a blank":                                                   {"[linux]", "[linux docker]"},
		"9: groups.ci.jobs.warm[1]: never holds":                                                     inJobs("warm: [{count: 5},\n      {count: 0, days: [sat, sun], zone: UTC}]"),
		`warm[0].to: is in the morning of the next day; write "17:30" for the afternoon, or "05:30"`: inJobs(`warm: [{count: 1, from: "9:00", to: "5:30", zone: UTC}]`),
		"9: groups.ci.capacity.alternatives: all cost more than":                                     inGroup(priced + "29"),
		"4: systems.git.gitea.url: is on loopback":                                                   {"git.example.com", "localhost:3000"},
		"7: groups.ci.shape.instanceType: is no type of EC2":                                         {"m7i.large", "m7i-large"},
		"9: groups.ci.capacity.alternatives[0].shape.instanceType: ":                                 inGroup("capacity: {alternatives: [{name: a, shape: {instanceType: large}}]}"),
		"3: providers.aws.ec2.sshKey: looks like a file":                                             {"eu-west-1", "eu-west-1, sshKey: ~/.ssh/id_ed25519.pub"},
	} {
		assert.Contains(t, warningsOf(t, "", edits...), want)
	}
	for _, edits := range [][]string{
		nil,
		inJobs("warm: 0, reserve: 0, billedPer: 0s, idleTime: 10m"),
		inJobs("idleTime: 0s, billedPer: 1h"),
		inJobs(`warm: [{count: 0}, {count: 5, days: mon-fri, zone: UTC}, {count: 5, days: mon, zone: UTC}]`),
		inJobs(`warm: [{count: 1, from: "09:00", to: "05:00", zone: UTC}, {count: 2, from: "22:00", to: "6:00", zone: UTC}]`),
		inGroup("rollout: {surge: 0, maxUnavailable: 1, minReadySeconds: 0}"),
		inGroup("rollout: {maxUnavailable: 0}"),
		inGroup(`env: {PATH: "/opt/bin:/bin", PROMPT: "~"}`),
		inGroup(priced + "30"),
		{"git.example.com", "localhost:3000", "ec2: {region: eu-west-1}", "local: {}"},
	} {
		assert.Empty(t, warningsOf(t, "", edits...), edits)
	}
}

func TestACloudConfigThatIsNotYAMLGetsAWarning(t *testing.T) {
	dir := t.TempDir()
	for text, want := range map[string]string{
		"#cloud-config\npackages: [git\n":                           "^9: groups.ci.userDataFile: is not valid YAML",
		"#cloud-config\nwrite_files: [{content: !!binary <KEY>}]\n": "is not valid YAML",
		"#cloud-config\nwrite_files: [{content: !!binary aGk=}]\n":  "^$",
		"#!/bin/sh\n[ -e x ] || echo: [\n":                          "^$",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "setup"), []byte(text), 0o600))
		assert.Regexp(t, want, warningsOf(t, dir, inGroup("userDataFile: setup")...), text)
	}
}

func TestADurationMayHaveDaysOrTheFormOfSlurm(t *testing.T) {
	file, err := parseEdited("", "max: 9}", "max: 9, maxJobTime: 48:00:00, zeroAfter: 2d}\n    health: {maxAgeSeconds: 7d}")
	require.NoError(t, err)
	g := file.Groups[0]
	assert.Equal(t, 48*time.Hour, g.Jobs.MaxJobTime)
	assert.Equal(t, 48*time.Hour, g.Jobs.ZeroAfter)
	assert.Equal(t, 7*24*3600, g.Spec.Health.MaxAgeSeconds)
}

func TestAnUnknownKeyGetsTheKeyOfItsMeaning(t *testing.T) {
	for want, edits := range map[string][]string{
		`jobs.min: is not a known key; did you mean "warm"?`:               inJobs("min: 2"),
		`ci.min_size: is not a known key; did you mean "jobs.warm"?`:       inGroup("min_size: 2"),
		`shape.spot: is not a known key; did you mean "interruptible"?`:    {"m7i.large", "m7i.large, spot: true"},
		`ci.spot: is not a known key; did you mean "shape.interruptible"?`: inGroup("spot: true"),
		`jobs.maxRunners: is not a known key; did you mean "max"?`:         {"max:", "maxRunners:"},
	} {
		_, err := parseEdited("", edits...)
		require.ErrorContains(t, err, want)
		assert.NotContains(t, err.Error(), "\n", "nothing else is wrong")
	}
}
