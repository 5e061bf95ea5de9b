package remedies

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/action"
	"github.com/swactor/provisioning/internal/conditions/reasons"
)

func TestEachActionOfTheLibraryHasAnEntry(t *testing.T) {
	for _, r := range reasons.All() {
		assert.Contains(t, commands, action.Action(r.Action))
	}
	assert.Len(t, commands, len(reasons.All()))
	assert.Equal(t, []string{"act"}, Commands([]condition.Remedy{{Action: "OfALaterRelease", Text: "act"}}, "", ""))
}

func TestNoCommandErasesWhatTheConditionDoesNotOffer(t *testing.T) {
	c := condition.Condition{Reason: condition.HandoverFails, Node: "db-0", Remedies: []condition.Remedy{reasons.Repair, reasons.GiveUp, reasons.Erase}}
	assert.Contains(t, For(c), "provisiond drain -force db-0")
	assert.NotContains(t, For(c), "provisiond erase", "only the first of the last resorts is named")
	c.Remedies = c.Remedies[:1]
	assert.Equal(t, reasons.Repair.Text, For(c))
	c.Remedies = nil
	assert.Empty(t, For(c))
}
