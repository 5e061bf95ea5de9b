package notices

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/core/wait"
)

// shown returns each line as "urgency group: text [actions]".
func shown(f Facts) (all []string) {
	for _, line := range Choose(&f).Lines {
		var actions []string
		for _, r := range line.Remedies {
			actions = append(actions, r.Action)
		}
		all = append(all, fmt.Sprintf("%d %s: %s %v", line.Urgency, line.Group, line.Text, actions))
	}
	return all
}

func stuck(state condition.State, reason condition.Reason, group groupID, message string) condition.Condition {
	return condition.Condition{State: state, Reason: reason, Group: group, Message: message, Remedies: reasons.Remedies(reason)}
}

func TestTheMostUrgentLinesComeFirst(t *testing.T) {
	f := Facts{
		Status: provisioning.Status{Running: true, NotInForce: errors.New("wrong"), SeemLost: 1, Strangers: 2, PauseReason: "reasons",
			Driver: provisioning.DriverStats{StoreSince: time.Now(), StoreError: "disk full"}},
		Cluster:    provisioning.ClusterExplanation{StillRunning: []provisioning.RunningCall{{Kind: provisioning.CreateLease, Node: "w-1"}}},
		Conditions: map[groupID]condition.Condition{"w": stuck(condition.Blocked, condition.RolloutHalted, "w", "w is halted: bad image")},
	}
	require.Equal(t, []string{
		"2 : The shape that the process was started with is not in force: wrong []",
		"2 : The store fails, so no machine is rented, replaced or given back: disk full [RepairStore]",
		"2 : The cluster is paused, because reasons []",
		"2 w: w is halted: bad image [Correct Retry]",
		"1 : Machines of this run that no slot remembers: 2 []",
		"1 : Calls that outlived their deadline: 1. The first is the call to create the machine of w-1 []",
		"1 : Slots whose machine seems lost: 1 []",
	}, shown(f))
	require.Equal(t, Badge{"store fails, paused, rollout halted", Red}, Choose(&f).Badge)
}

func TestOnlyASlowCommitNeedsAttention(t *testing.T) {
	now := time.Now()
	f := Facts{Status: provisioning.Status{Running: true, Now: now, Driver: provisioning.DriverStats{StoreSince: now}}}
	require.Empty(t, shown(f))
	f.Status.Now = now.Add(time.Minute)
	require.Contains(t, shown(f)[0], "The store does not answer")
}

func TestAResumedTeardownIsNoFault(t *testing.T) {
	s := provisioning.Status{Running: true, TearingDown: true, NotInForce: provisioning.ErrTeardown}
	require.Equal(t, []string{"0 : This process continues a teardown, so it rents nothing []"}, shown(Facts{Status: s}))
}

func TestEachCauseOfAStuckGroupHasOneLine(t *testing.T) {
	call := assess.Concern{NeedsPerson: true, Reason: condition.ProgramFails, Text: "The program of head does not work"}
	require.Equal(t, []string{
		"2 head: The program of head does not work [Correct Restart Drain]",
		"2 old: old was removed [Undo Erase]",
		"1 gpu: gpu is stalled [AddCapacity]",
		"1 off: web waits for off [RaiseCount]",
		"1 : The cluster is stalled: the disk is full [RepairStore]",
		"0 client: The group client waits for gpu []",
	}, shown(Facts{
		Status:  provisioning.Status{Running: true, Groups: []provisioning.GroupStatus{{Group: "head"}}},
		Keepers: map[groupID]Keeper{"head": {Concerns: []assess.Concern{call}}},
		Conditions: map[groupID]condition.Condition{
			"":       stuck(condition.Blocked, condition.ProgramFails, "head", "head needs a person"),
			"head":   stuck(condition.Blocked, condition.ProgramFails, "head", "head needs a person"),
			"gpu":    stuck(condition.Stalled, condition.NoCapacity, "gpu", "gpu is stalled"),
			"client": stuck(condition.Stalled, condition.NoCapacity, "gpu", "client waits for gpu, which is stalled"),
			"x":      stuck(condition.Stalled, condition.StoreFails, "", "x is stalled: the disk is full"),
			"y":      stuck(condition.Stalled, condition.StoreFails, "", "y is stalled: the disk is full"),
			"new":    {State: condition.Progressing, Reason: condition.Starting, Group: "new"},
			"old":    stuck(condition.Blocked, condition.DataRetained, "old", "old was removed"),
			"web":    stuck(condition.Blocked, condition.NeededGroupOff, "off", "web waits for off"),
		},
	}))
}

func TestALineHasTheRemediesOfItsOwnCondition(t *testing.T) {
	unheard := stuck(condition.Blocked, condition.StoreOutdated, "", "the cluster is paused, because no machine reports")
	unheard.Remedies = []condition.Remedy{reasons.RestoreHome, reasons.Claim}
	require.Equal(t, []string{"2 : The cluster is paused, because no machine reports [RestoreHome Claim]"}, shown(Facts{
		Status:     provisioning.Status{Running: true, Paused: true, PauseReason: "no machine reports"},
		Conditions: map[groupID]condition.Condition{"": unheard},
	}))
}

func TestAPauseNamesTheGroupsThatItHoldsBack(t *testing.T) {
	f := Facts{Status: provisioning.Status{Running: true, Paused: true}}
	require.Equal(t, []string{"2 : The cluster is paused: no machine is rented, so nothing is repaired [EndPause]"}, shown(f))
	f.Conditions = map[groupID]condition.Condition{"a": stuck(condition.Blocked, condition.Paused, "a", ""), "b": stuck(condition.Blocked, condition.Paused, "b", "")}
	require.Equal(t, []string{"2 : The cluster is paused: no machine is rented, so nothing is repaired. That holds back a, b [EndPause]"}, shown(f))
}

func TestAMachineThatGoesBeforeItWasReadyIsNoTrouble(t *testing.T) {
	e := explanation{Intent: provisioning.Deleting, Leaving: "undesired", LastError: "it has not joined yet"}
	_, urgency := troubleOf(&e)
	require.Equal(t, InProgress, urgency)
	e.Failures = 1 // of its destroy
	_, urgency = troubleOf(&e)
	require.Equal(t, Amber, urgency)
}

func TestNoWaitAloneAdvisesALastResort(t *testing.T) {
	for _, r := range wait.All() {
		for _, remedy := range remediesOf(r) {
			require.False(t, remedy.Erases, r.Name)
		}
	}
}

func TestACutTextIsValid(t *testing.T) {
	require.Equal(t, "x"+strings.Repeat("ä", MaxText/2-1)+"…", Cut("x"+strings.Repeat("ä", MaxText)))
}
