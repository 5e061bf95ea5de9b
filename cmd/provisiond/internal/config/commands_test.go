package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
)

// queueFile has its system on line 4, and its group on line 5.
const queueFile = head + "systems: {queue: {command: {survey: [echo, \"7\"]}}}\ngroups: {g: {command: [work, -v], jobs: {max: 3}}}\n"

func editedQueueFile(edits ...string) string { return strings.NewReplacer(edits...).Replace(queueFile) }

func TestKeysOfWorkers(t *testing.T) {
	g := parsed(t, queueFile).Groups[0]
	require.Equal(t, agents.Boot("work", "-v"), g.Spec.Boot)

	g = parsed(t, editedQueueFile("max: 3", "max: 3, warm: 2, perMachine: 4, probe: pgrep job")).Groups[0]
	assert.Equal(t, map[string]string{agents.ProbeVariable: "pgrep job"}, g.Spec.Boot.Env)
	settings := g.ScalerConfig(nil, time.Now())
	assert.Equal(t, 4, settings.JobsPerMachine)
	assert.Equal(t, 8, settings.Warm, "the places of two machines")
}

func TestTheDefaultsOfRestartsAndDeploys(t *testing.T) {
	for _, c := range []struct {
		edits    []string
		maxExits int
	}{
		{nil, agents.AutoExits},
		{[]string{"max: 3", "max: 3, maxExits: 3"}, 3},
		{[]string{"max: 3", "max: 3, maxExits: 1"}, 1},
		{[]string{"max: 3", "max: 3, maxExits: 0"}, -1},
		{[]string{"max: 3", "max: 3, singleUse: true"}, 0},
	} {
		g := parsed(t, editedQueueFile(c.edits...)).Group("g")
		settings := g.ScalerConfig(nil, time.Now())
		assert.Equal(t, c.maxExits, settings.MaxExits, c.edits)
		assert.True(t, settings.TryDeploys, c.edits)
		assert.Equal(t, agents.Boot("work", "-v"), g.Spec.Boot, c.edits)
	}
}

func TestMistakesWithCommands(t *testing.T) {
	const survey, system, jobs = `survey: [echo, "7"]`, "p.yaml:4: systems.queue.command.", "p.yaml:5: groups.g.jobs."
	for _, c := range []struct{ from, to, want string }{
		{survey, "", system + "survey: is missing"},
		{survey, "survey: []", system + "survey: has no program"},
		{survey, "survey: [echo 7]", system + "survey: is one word with blanks"},
		{survey, "survey: 7", "write it as [one, two]"},
		{survey, survey + ", drain: []", system + "drain: has no program"},
		{survey, `survey: [redis-cli, -u, "redis://:hunter2@host"]`, system + "survey: has an address with a password"},
		{survey, survey + ", password: hunter2", "name that with secretFiles"},
		{survey, survey + ", secretFiles: {A=hunter2: b}", system + "secretFiles: has a key that is not the name of a variable"},
		{survey, survey + ", secretFiles: {AGENT_GROUP: b}", system + "secretFiles.AGENT_GROUP: is set by the service"},
		{"command: [work, -v], ", "", "groups.g.command: is missing"},
		{"max: 3", "max: 3, labels: [a]", jobs + "labels: is not for a system of commands"},
		{"max: 3", "max: 3, perMachine: 0", jobs + "perMachine: is 0"},
		{"max: 3", "max: 3, perMachine: 4097", jobs + "perMachine: is 4097"},
		{"max: 3", "max: 3, perMachine: 2, singleUse: true", jobs + "perMachine: is set together with singleUse"},
		{"max: 3", "max: 3, maxExits: -1", jobs + "maxExits: is -1"},
		{"max: 3", "max: 3, maxExits: 10001", jobs + "maxExits: is 10001"},
		{"max: 3", "max: 3, maxExits: 2, singleUse: true", jobs + "maxExits: is set together with singleUse"},
		{"max: 3", `max: 3, probe: " "`, jobs + "probe: is empty"},
		{"jobs: {", "env: {AGENTS_PROBE: a}, jobs: {probe: b, ", jobs + "probe: is also set as AGENTS_PROBE"},
	} {
		_, err := Parse([]byte(editedQueueFile(c.from, c.to)), "p.yaml")
		require.ErrorContains(t, err, c.want, c.to)
		assert.NotContains(t, err.Error(), "\n", "one mistake has one message")
		assert.NotContains(t, err.Error(), "hunter2")
	}
	for _, key := range []string{"perMachine: 2", "singleUse: true", "probe: a", "maxExits: 2"} {
		_, err := Parse([]byte(editedQueueFile("command: {"+survey+"}", giteaSystem, "max: 3", "max: 3, labels: [a], "+key)), "p.yaml")
		assert.ErrorContains(t, err, "is for a system of commands, but this group has gitea", key)
	}
}

func TestScriptsMayUseTheVariables(t *testing.T) {
	for _, command := range []string{`[sh, -c, 'llen "$AGENT_GROUP"']`, `[sh, -c, './$AGENT_GROUP.sh']`, `[jq, '.[$ENV.AGENT_GROUP]', queues.json]`} {
		parsed(t, editedQueueFile(`[echo, "7"]`, command))
	}
}

func TestCommandsRunBesideTheFileWithTheirSecrets(t *testing.T) {
	dir := t.TempDir()
	f, err := Read(write(t, dir, "p.yaml", editedQueueFile(`[echo, "7"]`, "[./queue.sh], secretFiles: {AUTH: password}")))
	require.NoError(t, err)
	system := f.Systems["queue"]
	_, err = system.OpenCommands("g")
	require.ErrorContains(t, err, "p.yaml:4: systems.queue.command.secretFiles.AUTH: ")

	write(t, dir, "password", "hunter2\r\n")
	write(t, dir, "queue.sh", "#!/bin/sh\n[ \"$AUTH\" = hunter2 ] && cat \"$AGENT_GROUP.length\"\n")
	write(t, dir, "g.length", "7\n")
	_, err = system.OpenCommands("g")
	require.ErrorContains(t, err, "p.yaml:4: systems.queue.command.survey: cannot be run: ")

	require.NoError(t, os.Chmod(filepath.Join(dir, "queue.sh"), 0o700))
	opened, err := system.OpenCommands("g")
	require.NoError(t, err)
	survey, err := opened.Survey(t.Context())
	require.NoError(t, err)
	assert.Equal(t, 7, survey.Waiting)
	assert.Empty(t, f.Groups[0].Secrets, "the machines do not get them")
}

// An example of the page lacks the keys that every file has.
func TestExamplesOfQueues(t *testing.T) {
	blocks := yamlBlocks(manualPage(t, "queues.md"))
	require.NotEmpty(t, blocks)
	for _, block := range blocks {
		parsed(t, "version: 3\n"+head+block)
	}
}
