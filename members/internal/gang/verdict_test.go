package gang

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/machine"
)

func TestSuspectOf(t *testing.T) {
	exit := func(ms, status int) machine.Fault {
		return machine.Fault{Kind: machine.FaultExit, At: clock.Instant(ms) * clock.Instant(time.Millisecond), Status: status, Timed: true}
	}
	reported := func(kind machine.FaultKind, seconds, status int) machine.Fault {
		return machine.Fault{Kind: kind, At: clock.Instant(seconds) * clock.Instant(time.Second), Status: status}
	}
	const nobody = -1
	for reason, c := range map[string]struct {
		faults []machine.Fault
		want   int
	}{
		"it is clearly first":                  {[]machine.Fault{exit(0, 1), exit(60, 137), exit(70, 1)}, 0},
		"its status breaks the tie":            {[]machine.Fault{exit(0, 1), exit(10, 137), exit(900, 1)}, 1},
		"the odd status comes too late":        {[]machine.Fault{exit(0, 1), exit(10, 1), exit(900, 137)}, nobody},
		"of two statuses neither stands alone": {[]machine.Fault{exit(0, 137), exit(10, 1)}, nobody},
		"old scripts go by their reports":      {[]machine.Fault{reported(machine.FaultExit, 0, 1), reported(machine.FaultExit, 4, 1)}, 0},
		"but a status comes before that":       {[]machine.Fault{reported(machine.FaultExit, 0, 1), reported(machine.FaultExit, 2, 1), reported(machine.FaultExit, 4, 9)}, 2},
		"all hang within a report":             {[]machine.Fault{reported(machine.FaultHang, 0, 0), reported(machine.FaultHang, 5, 0)}, nobody},
		"the peers of a hang time out":         {[]machine.Fault{reported(machine.FaultHang, 0, 0), exit(60000, 1)}, 0},
		"none has ever got going":              {[]machine.Fault{reported(machine.FaultStall, 0, 0), reported(machine.FaultStall, 15, 0)}, nobody},
	} {
		var faulty []*machine.Machine
		for i, f := range c.faults {
			m := &machine.Machine{Node: machine.Node{Entry: machine.Entry{Index: i}}}
			m.Tries.NoteFault(f)
			faulty = append(faulty, m)
		}
		got := nobody
		if suspect := suspectOf(faulty); suspect != nil {
			got = suspect.Index
		}
		assert.Equal(t, c.want, got, reason)
	}
}
