package daemon

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
)

func TestTheLogSaysOnceThatAGroupIsStuck(t *testing.T) {
	const nothing, failure = "^$", `WARN msg="a group is blocked" group=web reason=ProgramFails detail=why remedy=.*provisiond reload web`
	var logged stuckGroups
	for i, step := range []struct {
		state  condition.State
		reason condition.Reason
		want   string
	}{
		{condition.Progressing, condition.Deploying, nothing},
		{condition.Blocked, condition.ProgramFails, failure},
		{condition.Progressing, condition.Applying, nothing},
		{condition.Blocked, condition.ProgramFails, nothing},
		{condition.Progressing, condition.Deploying, "INFO.*is progressing again"},
		{condition.Blocked, condition.ProgramFails, failure},
		{condition.Stalled, condition.NoCapacity, "is stalled.*raise the quota"},
		{condition.Ready, condition.Available, "is ready again"},
		{condition.Ready, condition.Available, nothing},
	} {
		var out strings.Builder
		logged = logged.logChanges(slog.New(slog.NewTextHandler(&out, nil)),
			map[provisioning.NodeGroupID]condition.Condition{"web": {State: step.state, Reason: step.reason, Group: "web", Message: "why", Remedies: reasons.Remedies(step.reason)}})
		assert.Regexp(t, step.want, out.String(), "step %d", i)
	}
}
