package group_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/group"
)

// Stores have this name. After a rename, an upgrade would forget whose check was broken, and restart those members together.
func TestFailedFirstKeepsItsStoredName(t *testing.T) {
	text, err := json.Marshal(group.Memo{FailedFirst: []provisioning.NodeAttemptID{2, 5}})
	require.NoError(t, err)
	assert.JSONEq(t, `{"failedFirst":[2,5]}`, string(text))
}

func TestAMemoStoresNoFieldThatIsUnset(t *testing.T) {
	for _, memo := range []group.Memo{{}, {FailedFirst: []provisioning.NodeAttemptID{}}} {
		text, err := json.Marshal(memo)
		require.NoError(t, err)
		assert.JSONEq(t, `{}`, string(text))
	}
}

func TestTheRestOfAnEarlierReleaseKnowsItsRefusal(t *testing.T) {
	for why, refusal := range map[string]string{"the provider does not accept its spec": "InvalidSpec", "a quota is reached": "Quota", "its ranks fail": ""} {
		var rest group.Rest
		require.NoError(t, json.Unmarshal([]byte(`{"why":"`+why+`","length":300000000000}`), &rest))
		rest.Migrate()
		assert.Equal(t, refusal, rest.Refusal, why)
	}
}
