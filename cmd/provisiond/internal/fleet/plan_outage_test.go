package fleet

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning/members"
)

func TestAPlanSaysThatTheLastMachineThatWorksGoesDown(t *testing.T) {
	rehearse(t, nil, func(r *rehearsal) {
		ifOnlyTheLastWorked := func(edits ...string) string {
			was, all := r.last.File, members.List(r.Controller, "app")
			r.reload(edits...)
			assert.Empty(r.t, r.last.describeOutages(was), "all machines work")
			r.last.working["app"] = all[2:]
			return Describe(was, r.last)
		}
		assert.Contains(r.t, ifOnlyTheLastWorked("[serve]", "[serve, v2]"), "only app-2 works")
		assert.Contains(r.t, ifOnlyTheLastWorked("count: 3", "count: 2"), "gives back every machine that works")
	})
}

func TestThePlanOfADeployMentionsAPause(t *testing.T) {
	rehearse(t, nil, func(r *rehearsal) {
		assert.NotContains(r.t, r.reload("[serve]", "[serve, v2]"), "pause")
		assert.NoError(r.t, r.Pause(r.t.Context()))
		assert.Regexp(r.t, "provisiond resume ends the pause.*deploys wait", r.reload("[serve, v2]", "[serve, v3]"))
	})
}
