package status

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
)

func TestEachCauseOfAStuckGroupHasOneLine(t *testing.T) {
	call := concern{Urgency: 2, Group: "head", Text: "The program of head does not work"}
	all := conditions{
		"head":   {State: condition.Blocked, Reason: condition.ProgramFails, Group: "head"},
		"gpu":    {State: condition.Stalled, Reason: condition.NoCapacity, Group: "gpu", Message: "gpu is stalled", Remedies: reasons.Remedies(condition.NoCapacity)},
		"client": {State: condition.Stalled, Reason: condition.NoCapacity, Group: "gpu"},
		"x":      {State: condition.Stalled, Reason: condition.StoreFails, Message: "x is stalled: the disk is full"},
		"y":      {State: condition.Stalled, Reason: condition.StoreFails, Message: "y is stalled: the disk is full"},
		"z":      {State: condition.Blocked, Reason: condition.DataRetained},
		"new":    {State: condition.Progressing, Reason: condition.Starting, Group: "new"},
		"old":    {State: condition.Blocked, Reason: condition.DataRetained, Group: "old"},
		"web":    {State: condition.Blocked, Reason: condition.NeededGroupOff, Group: "off", Message: "web waits for off"},
	}
	require.Equal(t, []concern{
		call,
		{Urgency: 1, Group: "gpu", Text: "gpu is stalled", Remedies: []condition.Remedy{reasons.AddCapacity}},
		{Urgency: 1, Group: "off", Text: "web waits for off"},
		{Urgency: 1, Text: "The cluster is stalled: the disk is full"},
	}, withStuckGroups([]concern{call}, all))
}

func TestAPauseHidesNoGroupThatIsKeptForItsData(t *testing.T) {
	withQuorums(t, 1, func(t *testing.T, f *fleet, _ *powerSwitch) {
		require.NoError(t, f.Pause(t.Context()))
		require.NoError(t, f.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups = s.Groups[:1] }))
		elapse(time.Minute)
		require.Contains(t, f.attention(), "The group db is missing")
	})
}
