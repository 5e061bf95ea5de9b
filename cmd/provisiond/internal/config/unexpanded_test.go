package config

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// withCommand has the rest of a file for each key that takes a command.
var withCommand = map[string]string{
	"groups.w.command":         "groups: {w: {count: 1, command: %s}}",
	"groups.w.readyCommand":    "groups: {w: {count: 1, command: [work], readyCommand: %s}}",
	"groups.w.healthCommand":   "groups: {w: {count: 1, command: [work], healthCommand: %s}}",
	"groups.w.changeCommand":   "groups: {w: {count: 1, command: [work], needs: [w], changeCommand: %s}}",
	"groups.w.leaveCommand":    "groups: {w: {count: 3, command: [work], membership: quorum, healthCommand: [ok], leaveCommand: %s}}",
	"groups.ci.command":        "groups: {ci: {jobs: {max: 1, labels: [linux]}, command: %s}}\nsystems: {git: {" + giteaSystem + "}}",
	"groups.queue.command":     "groups: {queue: {jobs: {max: 1}, command: %s}}\nsystems: {q: {command: {survey: [count]}}}",
	"systems.q.command.survey": "systems: {q: {command: {survey: %s}}}\ngroups: {w: {jobs: {max: 1}, command: [work]}}",
	"systems.q.command.remove": "systems: {q: {command: {survey: [count], remove: %s}}}\ngroups: {w: {jobs: {max: 1}, command: [work]}}",
}

func TestAVariableOfTheServiceWithoutAShellGetsAWarning(t *testing.T) {
	for command, variable := range map[string]string{
		`[worker, --join, $SWACTOR_HOSTS_HEAD]`:         "SWACTOR_HOSTS_HEAD",
		`[curl, -f, "http://$SWACTOR_HOSTS_HEAD:8786"]`: "SWACTOR_HOSTS_HEAD",
		`[redis-cli, llen, $AGENT_GROUP]`:               "AGENT_GROUP",
		`[del, "worker:${AGENT_NAME}"]`:                 "AGENT_NAME",
		`[work, "--rank=$(SWACTOR_INDEX)"]`:             "SWACTOR_INDEX",
		`[work, $HOME/$SWACTOR_NODE]`:                   "SWACTOR_NODE",
		`[$PHONEHOME/work]`:                             "PHONEHOME",
		`[runner, --token, $GITEA_RUNNER_TOKEN]`:        "GITEA_RUNNER_TOKEN",
		`[sh, -c, ./work, $AGENT_NAME]`:                 "AGENT_NAME",
		`[sh, -c, 'exec work "$SWACTOR_INDEX"']`:        "",
		`[bash, -ec, $PHONEHOME/work]`:                  "",
		`[sh, -ce, /opt/agent-$SWACTOR_NODE]`:           "",
		`[work, -config, $PHONEHOME/a]`:                 "PHONEHOME",
		`[awk, $1, $AGENT_NAMES, SWACTOR_INDEX]`:        "",
	} {
		for key, rest := range withCommand {
			warnings := parsed(t, head+fmt.Sprintf(rest, command)).Warnings()
			if variable == "" {
				assert.Empty(t, warnings, command)
				continue
			}
			require.Len(t, warnings, 1, "%s: %s", key, command)
			assert.Contains(t, warnings[0].String(), fmt.Sprintf("p.yaml:4: %s: has $%s, which no shell expands here", key, variable))
		}
	}
}
