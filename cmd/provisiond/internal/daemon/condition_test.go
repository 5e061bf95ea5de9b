package daemon

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/reasons"
)

func TestTheLogSaysOnceThatAGroupIsStuck(t *testing.T) {
	const nothing, failure = "^$", `WARN msg="a group is blocked" group=web reason=ProgramFails detail=why remedy=.*provisiond reload web`
	var logged stuckGroups
	for i, step := range []struct {
		state  condition.State
		reason condition.Reason
		want   string
	}{
		{condition.Progressing, reasons.Deploying, nothing},
		{condition.Blocked, reasons.ProgramFails, failure},
		{condition.Progressing, reasons.Applying, nothing},
		{condition.Blocked, reasons.ProgramFails, nothing},
		{condition.Progressing, reasons.Deploying, "INFO.*is progressing again"},
		{condition.Blocked, reasons.ProgramFails, failure},
		{condition.Stalled, reasons.NoCapacity, "is stalled.*raise the quota"},
		{condition.Ready, reasons.Available, "is ready again"},
		{condition.Ready, reasons.Available, nothing},
	} {
		var out strings.Builder
		logged = logged.logChanges(slog.New(slog.NewTextHandler(&out, nil)),
			map[provisioning.NodeGroupID]condition.Condition{"web": {State: step.state, Reason: step.reason, Group: "web", Message: "why"}})
		assert.Regexp(t, step.want, out.String(), "step %d", i)
	}
}
