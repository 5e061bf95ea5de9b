package fleet

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

func TestAHeadOrAGangThatGoesFirstGetsAWarning(t *testing.T) {
	const (
		gang = "g: {count: 4, command: [a], membership: gang}"
		head = "g: {count: 1, command: [a]}"
		app  = ", app: {count: 1, command: [a], needs: [g]}"
	)
	with := func(groups, keys string) string { return strings.Replace(groups, "}", ", "+keys+"}", 1) }
	quorum := with(head, "membership: quorum, healthCommand: [a]")
	for why, c := range map[string]struct {
		was, is  string
		replaces bool
		want     string
	}{
		"a head":              {head + app, head + app, true, "groups.g: loses its only machine"},
		"a head that stays":   {head + app, head + app, false, ""},
		"a stand-in":          {head + app, with(head, "rollout: {surge: 1}") + app, true, ""},
		"nobody needs it":     {head, head, true, ""},
		"a quorum waits":      {quorum + app, quorum + app, true, ""},
		"a gang":              {gang, gang, true, "groups.g: loses its machines"},
		"a gang that grows":   {gang, strings.Replace(gang, "4", "6", 1), false, "the provider has 6 machines"},
		"a gang that shrinks": {gang, strings.Replace(gang, "4", "2", 1), false, ""},
		"a new gang":          {"", gang, false, ""},
	} {
		next := &Candidate{Fleet: &Fleet{File: fleettest.ParseGroups(t, c.is)}, Past: &Past{inUse: map[provisioning.NodeGroupID]bool{"g": true}}}
		if c.replaces {
			next.plan.Replaces = []provisioning.SlotChange{{Group: "g", Ready: true}}
		}
		got := strings.Join(NewPlan(fleettest.ParseGroups(t, c.was), next, nil).Warnings, "\n")
		assert.Contains(t, got, c.want, why)
		assert.Equal(t, c.want == "", got == "", "%s: %s", why, got)
	}
}

func TestThePlanTellsUserDataFromVariables(t *testing.T) {
	rehearse(t, []string{"count: 3", "count: 3, inPlace: false, userDataFile: setup.sh"}, func(r *rehearsal) {
		r.put("setup.sh", "#!/bin/sh\necho second\n")
		assert.Contains(t, r.reload(), "differs: user data\n")
		assert.Contains(t, r.reload("count: 3", "count: 3, env: {A: a}"), "differs: env\n")
		r.put("setup.sh", "#!/bin/sh\necho third\n")
		assert.Contains(t, r.reload("A: a", "A: b"), "differs: env, user data\n")
	})
}
