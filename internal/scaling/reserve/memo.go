// This file defines the states of a machine, and how they are stored.

package reserve

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
)

// State is what has been done to a machine. Its values are stored.
type State string

// The states.
const (
	Running  State = ""
	Stopping State = "stopping"
	Stopped  State = "stopped"
	Starting State = "starting"
	Broken   State = "broken" // it may be running or not, so it has to go
)

// allMemos begins the keys of the memos of all groups.
const allMemos = "reserve/"

// The memo reserve/GROUP/TOKEN exists from the first stop of a machine until its destroy. TOKEN is that of its key.
func memoPrefix(group provisioning.NodeGroupID) string { return allMemos + string(group) + "/" }

// memo is stored as JSON.
type memo struct {
	State    State                    `json:"state,omitzero"`
	Since    time.Time                `json:"since"`             // in the driver's clock
	Endpoint provisioning.SSHEndpoint `json:"endpoint,omitzero"` // since its last start; the node keeps the first one

	// Postponed is stored so that the next process knows that this running machine was fit for the reserve.
	Postponed bool `json:"postponed,omitzero"`
	// SetupFailure is stored because a stopped machine cannot report it to the next process; see SetupFailures.
	SetupFailure string `json:"setupFailure,omitzero"`
}

func (m memo) text() []byte {
	text, err := json.Marshal(m)
	if err != nil { // the driver's clock keeps to years that JSON can hold
		panic(fmt.Sprintf("reserve: no JSON for a memo: %v", err))
	}
	return text
}

// readMemo returns a broken machine with the error, because one lost machine is better than a pool that cannot serve.
func readMemo(r provisioning.Record) (m memo, err error) {
	if err := json.Unmarshal(r.Value, &m); err != nil {
		return memo{State: Broken}, fmt.Errorf("reserve: the memo %q cannot be read, so its machine is given up: %w", r.Key, err)
	}
	switch m.State {
	case Running, Stopped, Starting:
	default: // Stopping (V2), or a state of a later release
		m.State = Broken
	}
	return m, nil
}
