// This file checks what the job system command makes of the output and the exit statuses of a user's commands.

package compat

import (
	"errors"
	"fmt"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
)

// systemWith returns a job system whose four commands all run the same line of shell.
func systemWith(t *testing.T, line string) agents.System {
	command := []string{"sh", "-c", line}
	system, err := commandprovisioning.NewSystem(commandprovisioning.SystemConfig{Group: "w", Secrets: map[string]string{"PASSWORD": "hunter2"},
		Survey: command, Enroll: command, Drain: command, Remove: command})
	must(t, err)
	return system
}

// systemResults returns what this build makes of the commands.
func systemResults(t *testing.T) map[string]any {
	results := map[string]any{}
	for _, output := range []string{"7", " 6.1\n", "0", `{"waiting": 2, "agents": {}}`,
		`{"waiting": 7, "agents": {"a": "idle", "b": "busy", "c": "offline", "d": "held", "e": "broken"}, "free": {"b": 1}}`} {
		system, err := commandprovisioning.NewSystem(commandprovisioning.SystemConfig{Group: "w", Survey: []string{"printf", "%s", output}})
		must(t, err)
		results["survey "+output], err = system.Survey(t.Context())
		must(t, err)
	}

	var err error
	results["enroll"], err = systemWith(t, `echo "NAMES=$AGENT_GROUP $AGENT_NAME $PASSWORD"; echo 'RAW="a=b" $c'; echo EMPTY=`).Enroll(t.Context(), "agent")
	must(t, err)

	for _, status := range []int{0, 1, 110, 114, 115} {
		system := systemWith(t, fmt.Sprintf(`[ "$AGENT_GROUP $AGENT_NAME" = "w agent" ] && exit %d`, status))
		_, enrollErr := system.Enroll(t.Context(), "agent")
		for verb, err := range map[string]error{"enroll": enrollErr, "drain": system.Drain(t.Context(), "agent"), "remove": system.Remove(t.Context(), "agent")} {
			results[fmt.Sprint(verb, " exits with ", status)] = map[string]bool{"failed": err != nil, "refused": errors.Is(err, p.ErrRejected),
				"throttled": errors.Is(err, p.ErrThrottled), "working": errors.Is(err, p.ErrStillWorking)}
		}
	}
	return results
}

func TestWriteSystem(t *testing.T) { save(t, "system.json", systemResults(t)) }
func TestReadSystem(t *testing.T)  { sameAsSaved(t, "system.json", systemResults(t)) }
