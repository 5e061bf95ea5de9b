// This file has what is stored about the restarts of a deploy. Package members/internal/permit has their rules.

package program

import (
	"encoding/json"
	"time"

	"github.com/swactor/provisioning"
)

// Permit lets a slot restart its command. It is stored before SIGTERM, and lasts until the slot is steady. The zero value is none.
type Permit struct {
	// Attempt is the machine that has it. It is 0 while the slot waits for the successor of a lost canary.
	Attempt provisioning.NodeAttemptID `json:"attempt,omitzero"`
	// Release is what the command may start with. It is empty if the permit was revoked.
	Release string `json:"release,omitzero"`
	// Grace is the time from SIGTERM to SIGKILL, or 0 for the default of the script.
	Grace time.Duration `json:"grace,omitzero"`

	// WasUsed says that the command may have restarted with this permit, or with an earlier permit that has not ended.
	WasUsed bool `json:"used,omitzero"`
	// WasDown says that the command kept exiting before, or that the machine came into a group that was mostly down.
	WasDown bool `json:"wasDown,omitzero"`
	Excused bool `json:"excused,omitzero"` // the loss of this machine would say little about the release
}

// Losses counts the canaries whose machines have gone before the release was steady anywhere.
type Losses struct {
	All       int `json:"all,omitzero"`
	Unexcused int `json:"unexcused,omitzero"`
}

// Timer says how a slot has fared in a deploy since it was last steady.
type Timer struct {
	Attempt provisioning.NodeAttemptID `json:"attempt"`
	Failing time.Duration              `json:"failing,omitzero"`
	Resets  int                        `json:"resets,omitzero"` // how often it has begun again
	Reboots int                        `json:"reboots,omitzero"`
	Absent  time.Duration              `json:"absent,omitzero"` // for so long the slot has had a permit, and no machine in service
	IsOld   bool                       `json:"old,omitzero"`    // it times the command that is to be replaced
}

// timerPrecision is the most that a timer loses in a restart of the service.
const timerPrecision = 30 * time.Second

// MarshalJSON rounds the time down, because a running timer would otherwise need a write each second.
func (t Timer) MarshalJSON() ([]byte, error) {
	type stored Timer
	t.Failing, t.Absent = t.Failing.Truncate(timerPrecision), t.Absent.Truncate(timerPrecision)
	return json.Marshal(stored(t))
}

// CountReboot is for a machine that has the wanted release.
func (m *Memo) CountReboot(index int, attempt provisioning.NodeAttemptID) {
	if m.Timers == nil {
		m.Timers = make(map[int]Timer)
	}
	t := m.Timers[index]
	t.Attempt, t.Reboots = attempt, t.Reboots+1
	m.Timers[index] = t
}
