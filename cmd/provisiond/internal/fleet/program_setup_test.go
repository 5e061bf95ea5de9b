package fleet

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestThePlanSaysWhetherTheSetupRuns(t *testing.T) {
	rehearse(t, []string{"count: 3", "count: 3, setup: get $V, env: {V: one, LEVEL: info}"}, func(r *rehearsal) {
		assert.Contains(r.t, r.reload("V: one", "V: next"), "its setup runs again for the new value of V")
		assert.Nil(r.t, r.program().SetupInputs)
		assert.Contains(r.t, r.reload("setup:", "setupInputs: [], setup:"), "setupInputs changes from all variables and secrets to [],")
		assert.Equal(r.t, []string{}, r.program().SetupInputs)
		assert.Contains(r.t, r.reload("V: next", "V: two"), "its setup does not run again. It mentions V,")
		assert.NotContains(r.t, r.reload("setupInputs: []", "setupInputs: [V], changeInTurn: true"), "RESTART")
		assert.Equal(r.t, []any{[]string{"V"}, true}, []any{r.program().SetupInputs, r.program().ChangeInTurn})
		assert.Contains(r.t, r.reload("LEVEL: info", "LEVEL: debug"), "its setup does not run again.\n")
		assert.Contains(r.t, r.reload("V: two", "V: three"), "its setup runs again for the new value of V")
		assert.Contains(r.t, r.reload("get $V", "fetch $V"), "its setup runs again.")
	})
}

func TestThePlanSaysThatAChangeCommandNeedsBothImages(t *testing.T) {
	rehearse(t, []string{"readyCommand", "membership: quorum, changeCommand: prune1, healthCommand"}, func(r *rehearsal) {
		assert.NotContains(r.t, r.reload("prune1", "prune2"), "both images")
		assert.Contains(r.t, r.reload("prune2", "prune3", "image: a", "image: b"), "both images")
	})
}

func TestChangeInTurnFalseOptsOut(t *testing.T) {
	rehearse(t, []string{"count: 3", "count: 3, changeCommand: render"}, func(r *rehearsal) {
		assert.False(r.t, r.program().ChangeAtOnce)
		assert.Contains(r.t, r.reload("count: 3", "count: 3, changeInTurn: false"), "changeInTurn changes from true to false")
		assert.True(r.t, r.program().ChangeAtOnce)
	})
}
