//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
)

func TestPlanAndHostsPrintJSON(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  head: {count: 1, inPlace: false, command: [sleep, "600"], healthCommand: ["true"]}
  app: {count: 0, inPlace: false, needs: [head], command: [sleep, "601"]}
`)
	plan := func(status int) (p fleet.Plan) {
		out, _ := s.exits(status, "plan", "-json")
		require.NoError(t, json.Unmarshal([]byte(out), &p), out)
		return p
	}
	assert.Equal(t, []fleet.GroupPlan{{Group: "head", Rents: 1}, {Group: "app"}}, plan(1).Groups, "while the service is stopped")

	s.start()
	address := s.awaitHosts("head", 1)["head-0"]
	assert.JSONEq(t, fmt.Sprintf(`{"hosts": [{"group": "head", "slot": "head-0", "address": %q}]}`, address), s.run("hosts", "-json"))
	assert.JSONEq(t, `{"hosts": []}`, s.run("hosts", "app", "-json"))
	assert.JSONEq(t, `{"changed": false, "warnings": [], "sentences": ["The file has not changed. A reload reads its secrets and user data again."],
		"groups": [{"group": "head", "rents": 0, "replaces": 0, "givesBack": 0, "runsAgain": false, "erases": false},
			{"group": "app", "rents": 0, "replaces": 0, "givesBack": 0, "runsAgain": false, "erases": false}]}`, s.run("plan", "-json"))

	s.edit(`"600"`, `"602"`)
	s.edit("count: 0", "count: 2")
	changed := plan(0)
	assert.True(t, changed.Changed)
	assert.Equal(t, []fleet.GroupPlan{{Group: "head", Replaces: 1}, {Group: "app", Rents: 2}}, changed.Groups)
	assert.Regexp(t, "groups.head: loses its only machine", changed.Warnings)
	assert.Equal(t, changed.String(), s.run("plan"))

	s.edit("count: 1", "count: 0")
	assert.Equal(t, fleet.GroupPlan{Group: "head", GivesBack: 1}, plan(0).Groups[0])

	s.edit("count: 2", "count: many")
	out, refusal := s.exits(1, "plan", "-json")
	assert.Empty(t, out)
	assert.Contains(t, refusal, "groups.app.count")
}
