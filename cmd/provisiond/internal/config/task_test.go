package config

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

// localHead has machines that cost nothing, so a task needs no limit.
var localHead = strings.Replace(head, "command: {program: [rent]}", "local: {}", 1)

func groupWith(t *testing.T, keys string) *Group {
	t.Helper()
	return parsed(t, localHead+"groups: {g: {count: 2, command: [train], "+keys+"}}").Groups[0]
}

func TestTheKeysOfATask(t *testing.T) {
	for keys, want := range map[string]members.Task{
		"task: {}":                   {MaxRestarts: 3, MaxDuration: noLimit},
		"task: {}, membership: gang": {MaxRestarts: 3, MaxDuration: noLimit},
		"task: {maxRestarts: 0, maxDuration: 12h, successPolicy: leader}": {MaxDuration: 12 * time.Hour, Leader: true},
	} {
		g := groupWith(t, keys)
		want.Outputs, want.OutputsAreOptional = filepath.Join(parsed(t, localHead+"groups: {}").State, "outputs"), true
		assert.Equal(t, &want, g.Task(), keys)
		assert.Equal(t, 2, g.Members.Count, keys)
		assert.Equal(t, provisioning.Percent(100), g.Spec.Rollout.MaxUnavailable, keys)
		_, err := members.New(*g.Members)
		assert.NoError(t, err, keys)
		_, runsCommand := g.Alone()
		assert.False(t, runsCommand, "a tryout must not do the work")
	}
}

func TestWhatATaskCannotBeCombinedWith(t *testing.T) {
	const user = "}, user: {count: 1, command: [a], needs: [g]"
	for keys, want := range map[string]string{
		"task: {}, membership: quorum, healthCommand: [a]":             "g.task: is not possible in a quorum",
		"sidecar: true, membership: quorum, healthCommand: [a]" + user: "g.sidecar: is not possible in a quorum",
		"sidecar: true, membership: gang" + user:                       "g.sidecar: is not possible in a gang",
		"sidecar: true, task: {}":                                      "g.sidecar: is not possible in a task",
		"sidecar: true":                                                "g.sidecar: is set, but no group needs",
		"task: {}" + user:                                              "user.needs[0]: g is a task",
		"task: {}, rollout: {surge: 1}":                                "surge: is not possible in a task",
		"task: {}, health: {keepFailedSeconds: 1h}":                    "keepFailedSeconds: is not possible in a task",
		"task: {}, env: {SWACTOR_COUNT: a}":                            "SWACTOR_COUNT: is set by the service",
		"task: {}}, big: {count: 5001, command: [a], task: {}":         "big.count: is 5001, must be at most 5000",
		"task: {}}, q: {jobs: {max: 1}, task: {}":                      "q.task: is for a fixed group",
		"task: {maxRestarts: -1}":                                      "maxRestarts: must not be negative",
		"task: {maxDuration: 0s}":                                      "maxDuration: must be positive",
		"task: {successPolicy: any}":                                   "successPolicy: is not known",
		"task: {backoffLimit: 1}":                                      "maxRestarts",
		"activeDeadlineSeconds: 1":                                     "task.maxDuration",
		"task: true":                                                   `g.task: `,
		"billedPer: 1h":                                                "g.billedPer: is for a gang",
		"billedPer: -1h, membership: gang":                             "g.billedPer: must not be negative",
	} {
		_, err := Parse([]byte(localHead+"groups: {g: {count: 3, command: [a], "+keys+"}}"), "p.yaml")
		assert.ErrorContains(t, err, want, keys)
	}
}

// Stores have these versions. Another result would run their tasks again.
func TestTheVersionOfATask(t *testing.T) {
	const keys = "task: {}, env: {B: b, A: a}, shape: {image: self/a-*}"
	version := groupWith(t, keys).TaskVersion("u")
	assert.Equal(t, "5a14307222664633", version)
	assert.NotEqual(t, version, groupWith(t, keys).TaskVersion("v"))
	for _, edit := range [][2]string{{"count: 2", "count: 3"}, {"[train]", "[train, -v]"}, {"A: a", "A: b"}, {"self/a-*", "self/b-*"}} {
		text := strings.Replace("groups: {g: {count: 2, command: [train], "+keys+"}}", edit[0], edit[1], 1)
		assert.NotEqual(t, version, parsed(t, localHead+text).Groups[0].TaskVersion("u"), edit)
	}
	for _, other := range []string{"healthCommand: [a]", "drainTimeout: 5m", "capacity: {alternatives: [{name: a}, {name: b, shape: {zone: b}}]}"} {
		g := parsed(t, localHead+"groups: {g: {count: 2, command: [train], "+keys+", "+other+"}}").Groups[0]
		assert.Equal(t, version, g.TaskVersion("u"), other)
	}
}

func TestRanksThatStayGetAWrittenDrainTimeout(t *testing.T) {
	assert.Equal(t, time.Hour, groupWith(t, "membership: gang, drainTimeout: 1h").Members.StopTimeout)
	assert.Zero(t, groupWith(t, "membership: gang").Members.StopTimeout)
	assert.Zero(t, groupWith(t, "drainTimeout: 1h").Members.StopTimeout)
}

func TestAGangAtHetznerIsBilledPerHour(t *testing.T) {
	atHetzner := func(keys string) time.Duration {
		return parsed(t, fmt.Sprintf(`run: lab
home: {url: "https://10.0.0.5:8443"}
providers: {h: {hetzner: {tokenFile: token}}}
groups: {g: {count: 2, command: [a], membership: gang, shape: {image: a, instanceType: cx22, region: fsn1}, %s}}`, keys)).Groups[0].Members.BilledPer
	}
	assert.Equal(t, time.Hour, atHetzner(""))
	assert.Zero(t, atHetzner("billedPer: 0s"))
	assert.Zero(t, groupWith(t, "membership: gang").Members.BilledPer)
	assert.Equal(t, time.Minute, groupWith(t, "membership: gang, billedPer: 1m").Members.BilledPer)
}

func TestOnlyTasksAndSidecarsEnd(t *testing.T) {
	const groups = "groups: {t: {count: 1, command: [a], task: {}, needs: [h]}, none: {count: 0, command: [a]}, h: {count: 1, command: [a], sidecar: %v}}"
	f := parsed(t, localHead+fmt.Sprintf(groups, true))
	require.NoError(t, f.CheckEnds())
	alone, runsCommand := f.Group("h").Alone()
	assert.True(t, runsCommand)
	assert.False(t, alone.IsSidecar(), "it would get no machine in a tryout")
	assert.True(t, f.Group("h").IsSidecar())
	assert.ErrorContains(t, parsed(t, localHead+fmt.Sprintf(groups, false)).CheckEnds(), "groups.h: never ends")
}

func TestATaskThatCostsMoneyNamesItsLimit(t *testing.T) {
	const paid, free = "command: {program: [rent]}", "local: {}"
	for _, c := range []struct {
		provider, task, fault string
		limit                 time.Duration
		hasNote               bool
	}{
		{provider: paid, fault: "g.task.maxDuration: is missing"},
		{provider: paid, task: "maxDuration: forever", fault: `"6h", or never`},
		{provider: paid, task: "maxDuration: never", limit: noLimit},
		{provider: paid, task: "maxDuration: 2d", limit: 48 * time.Hour},
		{provider: free, limit: noLimit, hasNote: true},
	} {
		text := fmt.Sprintf("%sgroups: {g: {command: [train], task: {%s}}}", strings.Replace(head, paid, c.provider, 1), c.task)
		f, err := Parse([]byte(text), "p.yaml")
		if c.fault != "" {
			assert.ErrorContains(t, err, c.fault, text)
			continue
		}
		require.NoError(t, err, text)
		assert.Equal(t, c.limit, f.Groups[0].Task().MaxDuration, text)
		assert.Equal(t, c.hasNote, strings.Contains(fmt.Sprint(f.Notes()), "maxDuration"), text)
		assert.Empty(t, f.Warnings(), text)
	}
}

func TestATaskHasOneMachineByDefault(t *testing.T) {
	for keys, want := range map[string]int{"": 1, "membership: gang": 1, "count: 0": 0} {
		g := parsed(t, localHead+"groups: {g: {command: [train], task: {}, "+keys+"}}").Groups[0]
		assert.Equal(t, []int{want, want}, []int{g.Spec.Count, g.Members.Count}, keys)
	}
}
