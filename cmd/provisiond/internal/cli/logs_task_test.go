package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning/internal/supervise/shell"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

func TestOnlyTheLinesOfTheCommandGoIntoAPipe(t *testing.T) {
	for why, lines := range map[string][]string{ // those with a plus are picked
		"a script without marks": {"members: it waits", "curl: (7) Failed to connect [swactor]", "curl: (7) Failed to connect", "members: it waits",
			"+loss 0.1", "+", "+the members: 3"},
		"a script with marks": {"curl: (7) from the loader", "members: starting release ab.2000 [swactor]", "+members: 42", "+curl: (22) 404",
			"curl: (7) Failed to connect [swactor]", "phonehome: the disk is full", "+members: starting release ab.1", "+done"},
		"a kept machine": {"members: starting release ab.1000 [swactor]", "old", "members: starting release ab.2000 [swactor]", "+new"},
	} {
		picker := make(runPicker)
		for _, line := range lines {
			line, isOutput := strings.CutPrefix(line+"\n", "+")
			picked := picker.pick(members.Result{Began: time.UnixMilli(2000)}, phonehome.Log{}, line, func(kind shell.LineKind, _ string) bool { return kind == shell.OutputLine })
			assert.Equal(t, isOutput, picked == line, "%s: %s", why, line)
		}
	}
}

func TestLogsAwaitsTheRunAndKeepsItsNotices(t *testing.T) {
	const lines = "phonehome: set-up: no such package\n"
	var latest latestRun
	assert.False(t, latest.follow(&members.Result{}))
	assert.True(t, latest.follow(&members.Result{MachinesSince: time.Unix(20, 0)}))
	assert.True(t, latest.follow(&members.Result{}), "as in a teardown")
	assert.Empty(t, latest.trim(phonehome.Log{Began: time.Unix(10, 0)}, lines))
	assert.Equal(t, lines, latest.trim(phonehome.Log{Began: time.Unix(30, 0)}, lines))
}
