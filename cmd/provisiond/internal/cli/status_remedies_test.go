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
		"conditions": {
			"db": {"reason": "NoSpareMember", "group": "db", "node": "db-0"},
			"old": {"reason": "DataRetained", "group": "old"},
			"train": {"reason": "GangFails", "group": "train"},
			"user": {"reason": "GangFails", "group": "train"}}}`), &cluster))
	var slots []slotView
	require.NoError(t, json.Unmarshal([]byte(`[
		{"held": true, "machine": {"rentedFor": "db-0"}},
		{"held": true, "machine": {"rentedFor": "stray-0"}},
		{"held": true, "machine": {"rentedFor": "stray-1"}}]`), &slots))
	require.Equal(t, []string{
		"db: " + remedies.UseSwitchover("db"),
		"db: put db back in the file as it was, then run provisiond reload", "db: " + remedies.TakeBack("db"), "db: " + remedies.GiveUp("db-0"),
		"old: put old back in the file as it was, then run provisiond reload", "old: " + remedies.Erase("old"),
		"train: correct or undo the edit, then run provisiond reload train", "train: " + remedies.RenewGang,
		"stray: " + remedies.Erase("stray"),
	}, cluster.remedies(slots))
}
