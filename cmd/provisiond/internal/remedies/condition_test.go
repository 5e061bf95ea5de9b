package remedies

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
)

func TestNoCommandErasesWhatTheConditionDoesNotOffer(t *testing.T) {
	c := condition.Condition{Reason: condition.HandoverFails, Node: "db-0", Remedies: []condition.Remedy{reasons.Repair, reasons.GiveUp}}
	assert.Contains(t, For(c), GiveUp("db-0"))
	c.Remedies = c.Remedies[:1]
	assert.Equal(t, []string{reasons.Repair.Text}, For(c))
}
