package fleet

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

func TestThePlanSaysWhatHappensToACluster(t *testing.T) {
	const (
		quorum = "g: {count: 5, command: [a], healthCommand: [a], membership: quorum}"
		gang   = "g: {count: 5, command: [a], membership: gang}"
		plain  = "g: {count: 5, command: [a]}"
		head   = "g: {count: 1, command: [a]}"
		app    = ", app: {count: 1, command: [a], needs: [g]}"
	)
	count := func(groups, n string) string { return strings.Replace(groups, "count: 5", "count: "+n, 1) }
	sidecar := "g: {count: 1, command: [a], sidecar: true}, job: {count: 1, command: [a], needs: [g], task: {}}"
	single := count(quorum, "1")
	switching := func(groups string) string {
		return strings.Replace(groups, "}", ", leaveCommand: [a], switchover: true}", 1)
	}
	workers := head + ", w: {needs: [g], command: [a], jobs: {max: 1}}}\nsystems: {q: {command: {survey: [a]}}"
	for _, c := range []struct {
		was, is  string
		replaces bool
		inUse    provisioning.NodeGroupID
		want     string // a regular expression for the whole text
	}{
		{was: quorum, is: quorum},
		{was: plain, is: count(plain, "0"), replaces: true},
		{was: quorum, is: count(quorum, "3"), want: "g: the count falls from 5 to 3. The members leave in turn.*"},
		{was: quorum, is: count(quorum, "7"), want: "g: the count rises from 5 to 7.*"},
		{was: quorum, is: "", want: "g: the file lacks this quorum.*"},
		{was: count(quorum, "0"), is: ""},
		{was: quorum + app, is: count(quorum, "0") + app, inUse: "g", want: "g: a count of 0 erases no quorum.*provisiond erase g.*"},
		{was: count(quorum, "0"), is: count(quorum, "0")},
		{was: count(quorum, "0"), is: quorum, inUse: "g", want: "g: it goes on with the machines that it still has.*"},
		{was: workers, is: workers, replaces: true, want: "g: its only machine.*\ng: the machines of w finish their jobs and go first.*"},
		{was: sidecar, is: sidecar, replaces: true, inUse: "job", want: ".*\ng: it keeps its machines until the run of job is over."},
		{was: quorum, is: count(quorum, "2"), want: "g: the count falls from 5 to 2. The members leave in turn.*"},
		{was: quorum, is: single, want: "g: the count falls from 5 to 1, but .* waits for you.*drain -force.*"},
		{was: single, is: single, replaces: true, want: "g: a quorum of one or two can spare no member.*drain -force.*"},
		{was: single, is: strings.Replace(single, "}", ", userDataFile: new}", 1), want: "g: only a new machine gets the new user data.*drain -force.*"},
		{was: quorum, is: strings.Replace(quorum, "}", ", leaveCommand: [a]}", 1), want: "g: leaveCommand changes, also for the machines that run."},
		{was: plain + app, is: plain + strings.Replace(app, "}", ", after: [g]}", 1), want: `app: after changes from \[\] to \[g\].*`},
		{was: single, is: switching(single), replaces: true, want: "g: leaveCommand.*\ng: switchover is turned on.*\ng: the members are replaced in turn. Each successor copies.*"},
		{was: switching(quorum), is: switching(single), want: "g: the count falls from 5 to 1. The members hand over and leave in turn, and the others keep the data."},
		{was: switching(single), is: single, want: "g: leaveCommand.*\ng: switchover is turned off.*"},
		{was: count(quorum, "0"), is: quorum, want: "g: its 5 members found a new cluster.*"},
		{was: quorum, is: quorum, replaces: true, want: "g: the members are replaced in turn.*empty disk.*"},
		{was: plain, is: quorum, replaces: true, want: "g: it becomes a quorum.*\ng: the members are replaced in turn.*"},
		{was: quorum, is: plain, replaces: true, want: "g: it is no longer a quorum.*can lose its data."},
		{was: gang, is: count(gang, "8"), want: "g: the count of the gang changes from 5 to 8.*"},
		{was: gang, is: gang, replaces: true, want: "g: all ranks stop, and start again on new machines.*"},
		{was: gang, is: strings.Replace(gang, "}", ", rollout: {maxUnavailable: 40%}}", 1), replaces: true, want: "g: the machines are replaced 2 at a time. All ranks stop.*"},
		{was: gang, is: strings.Replace(gang, "}", ", maxRest: 5m}", 1), want: "g: maxRest changes from the default to 5m0s."},
		{was: gang, is: "", want: "g: all ranks stop, and their disks are erased."},
		{was: head + app, is: head + app, replaces: true, want: "g: its only machine is replaced, which erases the data on its disk."},
		{was: workers, is: strings.Replace(workers, "count: 1", "count: 0", 1), want: "g: .*\ng: the machines of w finish their jobs and go first.\n.*"},
		{was: plain + app, is: plain + app, replaces: true, want: "g: its machines are replaced without the turns of a quorum.*"},
		{was: head + app, is: head + strings.Replace(app, "[g]", "[g, app]", 1), want: `app: needs changes from \[g\] to \[app g\].*`},
	} {
		var plan provisioning.UpdatePlan
		if c.replaces {
			plan.Replaces = []provisioning.SlotChange{{Group: "g"}}
		}
		text := (&Past{inUse: map[provisioning.NodeGroupID]bool{c.inUse: true}}).describeClusters(fleettest.ParseGroups(t, c.was), fleettest.ParseGroups(t, c.is), plan)
		assert.Regexp(t, "^"+c.want+"$", strings.TrimSpace(text), "from %s to %s", c.was, c.is)
	}
}

func TestAGroupStaysWithTheKeeperWhileAMachineMayAskForItsList(t *testing.T) {
	was := fleettest.ParseGroups(t, "g: {count: 3, command: [a], membership: gang}")
	plain := fleettest.ParseGroups(t, "g: {count: 3, command: [a]}")
	oldBoot, newBoot := was.Groups[0].Spec.Boot, plain.Groups[0].Spec.Boot
	for why, c := range map[string]struct {
		file    *config.File
		boots   []provisioning.BootSpec
		carried bool
	}{
		"the file has it": {plain, []provisioning.BootSpec{newBoot, oldBoot}, false},
		"it leaves":       {fleettest.ParseGroups(t, ""), []provisioning.BootSpec{oldBoot}, true},
		"it has left":     {fleettest.ParseGroups(t, ""), nil, false},
	} {
		// The file has been stored already, so the group is in the one before the last.
		p := &Past{files: []storedFile{{c.file, "2"}, {was, "1"}}, boots: make(map[provisioning.NodeGroupID][][]string)}
		for _, boot := range c.boots {
			p.noteBoot("g", boot)
		}
		old, err := p.carryOver(c.file)
		require.NoError(t, err)
		assert.Equal(t, c.carried, len(old.members) == 1, why)
		assert.Equal(t, c.carried, old.files["1"], why)
	}
}
