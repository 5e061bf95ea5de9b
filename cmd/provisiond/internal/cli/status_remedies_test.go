package cli

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/remedies"
)

func TestTheRemediesForAClusterNameTheirCommands(t *testing.T) {
	var cluster statusView
	require.NoError(t, json.Unmarshal([]byte(`{
		"status": {"groups": [{"group": "db", "desired": 1}, {"group": "old", "retained": true}, {"group": "train", "desired": 2}]},
		"groups": {"train": {"membership": "gang"}},
		"attention": [{"group": "train", "urgency": 2}]}`), &cluster))
	var slots []slotView
	require.NoError(t, json.Unmarshal([]byte(`[
		{"group": "db", "held": true, "stateful": true, "leaving": "retired"},
		{"held": true, "machine": {"rentedFor": "db-0"}},
		{"held": true, "machine": {"rentedFor": "stray-0"}},
		{"held": true, "machine": {"rentedFor": "stray-1"}}]`), &slots))
	require.Equal(t, []string{"db: " + remedies.TakeBack("db"), "old: " + remedies.Erase("old"), "train: " + remedies.RenewGang,
		"stray: " + remedies.Erase("stray")}, cluster.remedies(slots))
}
