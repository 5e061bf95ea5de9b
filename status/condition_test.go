package status

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/reasons"
)

func TestEachCauseOfAStuckGroupHasOneLine(t *testing.T) {
	call := concern{Urgency: 2, Group: "head", Text: "The program of head does not work"}
	all := conditions{
		"head":   {State: condition.Blocked, Reason: reasons.ProgramFails, Group: "head"},
		"gpu":    {State: condition.Stalled, Reason: reasons.NoCapacity, Group: "gpu", Message: "gpu is stalled"},
		"client": {State: condition.Stalled, Reason: reasons.NoCapacity, Group: "gpu"},
		"new":    {State: condition.Progressing, Reason: reasons.Starting, Group: "new"},
		"old":    {State: condition.Blocked, Reason: reasons.DataRetained, Group: "old"},
		"web":    {State: condition.Blocked, Reason: reasons.NeededGroupOff, Group: "off", Message: "web waits for off"},
	}
	require.Equal(t, []concern{
		call,
		{Urgency: 2, Text: "The group old is missing from the configuration. Its machines have data, so they stay and are billed. To do: take the change back"},
		{Urgency: 1, Text: "gpu is stalled. To do: " + reasons.AddCapacity.Text},
		{Urgency: 1, Text: "web waits for off. To do: " + reasons.RaiseCount.Text},
	}, withStuckGroups([]concern{call}, all, provisioning.ClusterShape{}))
}

func TestAPauseHidesNoGroupThatIsKeptForItsData(t *testing.T) {
	withQuorums(t, 1, func(t *testing.T, f *fleet, _ *powerSwitch) {
		require.NoError(t, f.Pause(t.Context()))
		require.NoError(t, f.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups = s.Groups[:1] }))
		elapse(time.Minute)
		require.Contains(t, f.attention(), "The group db is missing")
	})
}
