//go:build unix

package commandprovisioning_test

import (
	"context"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
)

func shell(script string) []string { return []string{"sh", "-c", script} }

func echoing(text string) []string { return []string{"printf", "%s", text} }

// openSystem gives a configuration without a survey one that shows no job and no agent.
func openSystem(t *testing.T, config commandprovisioning.SystemConfig) agents.System {
	t.Helper()
	if config.Survey == nil {
		config.Survey = echoing(`{"waiting": 0, "agents": {}}`)
	}
	system, err := commandprovisioning.NewSystem(config)
	require.NoError(t, err)
	return system
}

func surveyOf(t *testing.T, command []string) (agents.Survey, error) {
	t.Helper()
	return openSystem(t, commandprovisioning.SystemConfig{Survey: command}).Survey(t.Context())
}

func TestWorkersRestartByDefault(t *testing.T) {
	system, tells := openSystem(t, commandprovisioning.SystemConfig{}).(interface{ CanRestart() bool })
	require.True(t, tells && system.CanRestart())
}

func TestSurveyReadsALength(t *testing.T) {
	for text, want := range map[string]int{
		"0\n": 0, "7": 7, "7\r\n": 7, "       7\n": 7, "\n 7 \t\n\n": 7, "\ufeff7\r\n": 7, "+7": 7, "010": 10, `"7"` + "\n": 7,
		"7.0": 7, "7.000000": 7, "2.5": 3, "0.01": 1, ".5": 1, "-0": 0, "1e+06": 1_000_000, "1.5E3": 1500, "1e30": math.MaxInt32,
		`{"waiting": 7}`: 7, `{"waiting": "2.5"}`: 3, "{\r\n\t\"waiting\": 7\r\n}\r\n": 7,
	} {
		survey, err := surveyOf(t, echoing(text))
		require.NoError(t, err, text)
		assert.Equal(t, agents.Survey{Waiting: want, Unlisted: true, CannotClose: true}, survey, text)
	}
}

func TestSurveyReadsAList(t *testing.T) {
	command := echoing(`{"agents": {"a": "busy", "b": "Idle", "c": "offline", "d": "held", "e": "broken"}, "free": {"a": 1.9, "b": "0"}, "waiting": 3}`)
	want := agents.Survey{Waiting: 3, Free: map[string]int{"a": 1, "b": 0},
		Agents: map[string]agents.State{"a": agents.Busy, "b": agents.Idle, "c": agents.Offline, "d": agents.Held, "e": agents.Broken}}
	for _, drain := range [][]string{nil, {"true"}} {
		survey, err := openSystem(t, commandprovisioning.SystemConfig{Survey: command, Drain: drain}).Survey(t.Context())
		require.NoError(t, err)
		want.CannotClose = drain == nil
		assert.Equal(t, want, survey)
	}
	for _, none := range []string{"{}", "[]"} {
		survey, err := surveyOf(t, echoing(`{"waiting": 3, "agents": `+none+`}`))
		require.NoError(t, err)
		assert.Equal(t, agents.Survey{Waiting: 3, Agents: map[string]agents.State{}, CannotClose: true}, survey, "an empty list is still a list")
	}
}

func TestSurveyGuessesNothing(t *testing.T) {
	for text, cause := range map[string]string{
		"": "the output is empty", " \r\n": "the output is empty", "\ufeff": "the output is empty",
		"NOAUTH Authentication required.\n\n": `the output is "NOAUTH Authentication required."`,
		"null":                                `is "null"`, "None": `is "None"`, "NaN": `is "NaN"`, "+Inf": `is "+Inf"`, "0x10": `is "0x10"`, "1e999": `is "1e999"`, `""`: `is ""`,
		"1,234": `is "1,234"`, "1 234": `is "1 234"`, "7 jobs": `is "7 jobs"`, "[7]": `is "[7]"`, `"7`: `is "\"7"`,
		"-1": "not negative", "-0.5": "not negative", "0\n7\n": "several lines", "count\r\n7": "several lines",
		"{}": "lacks the field waiting", `{"agents": {}}`: "lacks the field waiting", `{"waiting": null}`: `waiting is "null"`,
		`{"waiting": 0, "wating": 7}`:  `unknown field "wating"`,
		`{"waiting": 7, "waiting": 0}`: `has "waiting" twice`,
		`{"waiting": 0}{"waiting": 7}`: "goes on after its object",
		`{"waiting": 0}}`:              "goes on after its object",
		`{'waiting': 7}`:               "is not JSON",

		`{"waiting": 0, "agents": null}`:                            `agents is "null"`,
		`{"waiting": 0, "agents": ["a"]}`:                           "names of the agents as its keys",
		`{"waiting": 0, "agents": {"a": "running"}}`:                `the agent "a" has the unknown state "running"`,
		`{"waiting": 0, "agents": {"a": null}}`:                     "unknown state",
		`{"waiting": 0, "agents": {"a": "busy", "a": "idle"}}`:      `agents has "a" twice`,
		`{"waiting": 0, "agents": {"a": "busy"}, "free": {"a":-1}}`: "not negative",
		`{"waiting": 0, "free": {"a": 1}}`:                          "free without agents",
	} {
		_, err := surveyOf(t, echoing(text))
		assert.ErrorContains(t, err, cause, text)
	}
}

func TestSurveyThatIsCut(t *testing.T) {
	const whole = `{"waiting": 12.5, "agents": {"a": "busy"}, "free": {"a": 1}}`
	for end := 1; end < len(whole); end++ {
		_, err := surveyOf(t, echoing(whole[:end]))
		assert.ErrorContains(t, err, "the output is cut off", whole[:end])
	}
}

func TestSurveyThatFails(t *testing.T) {
	for script, cause := range map[string]string{
		"echo 0; echo 'no route' >&2; exit 1":    "no route (exit status 1)",
		"echo 'no route'; exit 1":                "no route (exit status 1)",
		"printf 1; kill -KILL $$":                "signal: killed",
		"{ echo 'no route' >&2; exit 1; } | cat": "the output is empty; print 0 if no job waits (its stderr has: no route)",
		"yes 0":                                  "longer than its limit",
		"echo 0; exit 115":                       "exit status 115",
	} {
		_, err := surveyOf(t, shell(script))
		assert.ErrorContains(t, err, cause, script)
		assert.NotErrorIs(t, err, provisioning.ErrStillWorking, script)
	}
}

// Without a list, the scaler would send SIGTERM, which ends the jobs of many systems that have a drain.
func TestDrainNeedsAList(t *testing.T) {
	_, err := openSystem(t, commandprovisioning.SystemConfig{Survey: echoing("7"), Drain: []string{"true"}}).Survey(t.Context())
	require.ErrorContains(t, err, "has no agents, which a system with drain needs")
}

func TestEnrollReadsVariables(t *testing.T) {
	system := openSystem(t, commandprovisioning.SystemConfig{Enroll: echoing("\ufeffTOKEN=a=b==\r\n\r\nWORDS= 'one' two \nEMPTY=")})
	variables, err := system.Enroll(t.Context(), "a")
	require.NoError(t, err)
	assert.Equal(t, map[string]string{"TOKEN": "a=b==", "WORDS": " 'one' two ", "EMPTY": ""}, variables)

	for _, text := range []string{"A=1\nhunter2", "A=1\nexport B=hunter2", "A=1\n=hunter2", "hunter2=1\nhunter2=2"} {
		_, err := openSystem(t, commandprovisioning.SystemConfig{Enroll: echoing(text)}).Enroll(t.Context(), "a")
		require.ErrorIs(t, err, provisioning.ErrRejected, text)
		assert.ErrorContains(t, err, "line 2", text)
		assert.NotContains(t, err.Error(), "hunter2")
	}
}

func TestExitStatusesOfASystem(t *testing.T) {
	classes := []error{provisioning.ErrRejected, provisioning.ErrThrottled, provisioning.ErrStillWorking}
	for status, want := range map[string]map[string]error{
		"1":   {},
		"110": {"enroll": provisioning.ErrRejected},
		"114": {"survey": provisioning.ErrThrottled, "enroll": provisioning.ErrThrottled, "drain": provisioning.ErrThrottled, "remove": provisioning.ErrThrottled},
		"115": {"drain": provisioning.ErrStillWorking, "remove": provisioning.ErrStillWorking},
	} {
		exit := shell("exit " + status)
		system := openSystem(t, commandprovisioning.SystemConfig{Survey: exit, Enroll: exit, Drain: exit, Remove: exit})
		for verb, err := range callAll(t.Context(), system, "a") {
			require.Error(t, err, "%s %s", verb, status)
			for _, class := range classes {
				if class == want[verb] {
					assert.ErrorIs(t, err, class, "%s %s", verb, status)
				} else {
					assert.NotErrorIs(t, err, class, "%s %s", verb, status)
				}
			}
		}
	}
}

func callAll(ctx context.Context, system agents.System, name string) map[string]error {
	_, surveyErr := system.Survey(ctx)
	_, enrollErr := system.Enroll(ctx, name)
	return map[string]error{"survey": surveyErr, "enroll": enrollErr, "drain": system.Drain(ctx, name), "remove": system.Remove(ctx, name)}
}

func TestNamesAreOnlyVariables(t *testing.T) {
	t.Setenv("AGENT_NAME", "that of the service")
	const name = `a b'; $(exit 1)`
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "log.sh"), []byte("#!/bin/sh\n"+`echo "$*|$AGENT_GROUP|$AGENT_NAME|$AUTH" >>log; [ "$1" != survey ] || echo '{"waiting": 0, "agents": {}}'`), 0o700))
	command := func(verb string) []string { return []string{"./log.sh", verb, "$AGENT_NAME"} }
	system := openSystem(t, commandprovisioning.SystemConfig{Group: "gpu", Dir: dir, Secrets: map[string]string{"AUTH": "pw"},
		Survey: command("survey"), Enroll: command("enroll"), Drain: command("drain"), Remove: command("remove")})
	for verb, err := range callAll(t.Context(), system, name) {
		require.NoError(t, err, verb)
	}
	log, err := os.ReadFile(filepath.Join(dir, "log"))
	require.NoError(t, err)
	assert.Equal(t, strings.ReplaceAll("survey $AGENT_NAME|gpu||pw\nenroll $AGENT_NAME|gpu|%|pw\ndrain $AGENT_NAME|gpu|%|pw\nremove $AGENT_NAME|gpu|%|pw\n", "%", name), string(log))
}

func TestErrorsOfASystemHoldNoSecrets(t *testing.T) {
	secrets := map[string]string{"REDISCLI_AUTH": `hun"ter2`}
	for _, script := range []string{`echo "$REDISCLI_AUTH"`, `echo "$REDISCLI_AUTH" >&2`, `echo "$REDISCLI_AUTH" >&2; exit 1`, `echo "$REDISCLI_AUTH"; exit 1`, `printf '%097d%s' 0 "$REDISCLI_AUTH" | tr 0 -`} {
		_, err := openSystem(t, commandprovisioning.SystemConfig{Survey: shell(script), Secrets: secrets}).Survey(t.Context())
		require.ErrorContains(t, err, "...", script)
		assert.NotContains(t, err.Error(), "hun", script)
	}
	for script, want := range map[string]string{"set -x; echo TOKEN=hunter2-hunter2-hunter2; exit 1": "TOKEN=...", "echo TOKEN=hunter2; exit 1": "exit status 1"} {
		_, err := openSystem(t, commandprovisioning.SystemConfig{Enroll: shell(script)}).Enroll(t.Context(), "a")
		require.ErrorContains(t, err, want)
		assert.NotContains(t, err.Error(), "hunter2")
	}
}

// The command ignores SIGTERM, and so does its child.
func TestCommandThatHangsHoldsUpNoOther(t *testing.T) {
	c := newCloud(t)
	began := c.watch(t)
	system := openSystem(t, commandprovisioning.SystemConfig{Dir: string(c),
		Drain: shell(`[ "$AGENT_NAME" != hung ] || { trap '' TERM; sleep 600 3>.pipe; }`)})
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error)
	go func() { result <- system.Drain(ctx, "hung") }()
	ended := began()
	for verb, err := range callAll(t.Context(), system, "other") {
		require.NoError(t, err, verb)
	}
	cancel()
	require.ErrorIs(t, <-result, context.Canceled)
	ended()
}

// The context cannot end before the command has started, as one with a timeout could on a slow computer.
func TestCommandThatTakesTooLong(t *testing.T) {
	c := newCloud(t)
	began := c.watch(t)
	system := openSystem(t, commandprovisioning.SystemConfig{Dir: string(c), Survey: shell("echo 0; sleep 600 3>.pipe")})
	ctx, result := expiring{done: make(chan struct{})}, make(chan error)
	go func() { _, err := system.Survey(ctx); result <- err }()
	ended := began()
	close(ctx.done)
	require.ErrorContains(t, <-result, "has not ended in time, and was killed")
	ended()
}

// expiring is a context whose deadline passes when done is closed.
type expiring struct{ done chan struct{} }

func (expiring) Deadline() (time.Time, bool) { return time.Time{}, false }
func (expiring) Value(any) any               { return nil }
func (e expiring) Done() <-chan struct{}     { return e.done }
func (e expiring) Err() error {
	select {
	case <-e.done:
		return context.DeadlineExceeded
	default:
		return nil
	}
}

func TestInvalidSystems(t *testing.T) {
	type config = commandprovisioning.SystemConfig
	ok := []string{"true"}
	for want, c := range map[string]config{
		"Survey is required":       {Drain: ok},
		"Survey cannot be run":     {Survey: []string{""}},
		"Enroll cannot be run":     {Survey: ok, Enroll: []string{"no-such-program"}},
		"Drain cannot be run":      {Survey: ok, Drain: []string{"./README.md"}},
		"Remove cannot be run":     {Survey: ok, Remove: []string{"true", "\x00"}},
		"Secrets must have only":   {Survey: ok, Secrets: map[string]string{"A=hunter2": "b"}},
		"Secrets must not set":     {Survey: ok, Secrets: map[string]string{"AGENT_NAME": "hunter2"}},
		"Secrets must have a text": {Survey: ok, Secrets: map[string]string{"A": ""}},
	} {
		_, err := commandprovisioning.NewSystem(c)
		require.ErrorIs(t, err, commandprovisioning.ErrConfig, want)
		assert.ErrorAs(t, err, new(*provisioning.SettingError))
		assert.ErrorContains(t, err, want)
		assert.NotContains(t, err.Error(), "hunter2")
	}
}

func TestAScriptThatCannotStartSaysWhy(t *testing.T) {
	for script, want := range map[string]string{"echo 1\n": "#!/bin/sh", "#!/bin/sh\r\necho 1\r\n": "Windows line endings"} {
		path := filepath.Join(t.TempDir(), "survey")
		require.NoError(t, os.WriteFile(path, []byte(script), 0o700))
		_, err := openSystem(t, commandprovisioning.SystemConfig{Survey: []string{path}}).Survey(t.Context())
		require.ErrorContains(t, err, want)
	}
}
