package members

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
)

func TestTheQuickestRecentReportRelatesTwoClocks(t *testing.T) {
	var c bootClock
	c.note(100*second, instant(1003*second))
	c.note(105*second, instant(1005*second))
	c.note(110*second, instant(1017*second))
	assert.Equal(t, instant(1007*second), c.instantOf(107*second))

	for i := range time.Duration(clockSamples) { // the machine's clock has fallen a second behind
		c.note((120+i)*second, instant((1021+i)*second))
	}
	assert.Equal(t, instant(1031*second), c.instantOf(130*second))

	c.note(20*second, instant(1100*second))
	assert.Equal(t, instant(1090*second), c.instantOf(10*second), "it has rebooted")
}

func TestSuspectOf(t *testing.T) {
	exit := func(ms, status int) fault {
		return fault{kind: faultExit, at: instant(ms) * instant(time.Millisecond), status: status, timed: true}
	}
	reported := func(kind faultKind, seconds, status int) fault {
		return fault{kind: kind, at: instant(seconds) * instant(second), status: status}
	}
	const nobody = -1
	for reason, c := range map[string]struct {
		faults []fault
		want   int
	}{
		"it is clearly first":                  {[]fault{exit(0, 1), exit(60, 137), exit(70, 1)}, 0},
		"its status breaks the tie":            {[]fault{exit(0, 1), exit(10, 137), exit(900, 1)}, 1},
		"the odd status comes too late":        {[]fault{exit(0, 1), exit(10, 1), exit(900, 137)}, nobody},
		"of two statuses neither stands alone": {[]fault{exit(0, 137), exit(10, 1)}, nobody},
		"old scripts go by their reports":      {[]fault{reported(faultExit, 0, 1), reported(faultExit, 4, 1)}, 0},
		"but a status comes before that":       {[]fault{reported(faultExit, 0, 1), reported(faultExit, 2, 1), reported(faultExit, 4, 9)}, 2},
		"all hang within a report":             {[]fault{reported(faultHang, 0, 0), reported(faultHang, 5, 0)}, nobody},
		"the peers of a hang time out":         {[]fault{reported(faultHang, 0, 0), exit(60000, 1)}, 0},
		"none has ever got going":              {[]fault{reported(faultStall, 0, 0), reported(faultStall, 15, 0)}, nobody},
	} {
		var faulty []*machine
		for i, f := range c.faults {
			faulty = append(faulty, &machine{node: node{entry: entry{Member: Member{Index: i}}}, conduct: conduct{fault: f}})
		}
		got := nobody
		if suspect := suspectOf(faulty); suspect != nil {
			got = suspect.Index
		}
		assert.Equal(t, c.want, got, reason)
	}
}

func TestNewRefusesAStopTimeoutThatHasNoEffect(t *testing.T) {
	for _, g := range []Group{{ID: "g", Membership: Gang, StopTimeout: -second}, {ID: "q", Membership: Quorum, StopTimeout: hour}} {
		_, err := New(g)
		var refused *provisioning.SettingError
		require.ErrorAs(t, err, &refused)
		assert.Equal(t, "StopTimeout", refused.Field)
	}
}
