package membership

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestBound(t *testing.T) {
	b := Bound{Count: 4, MaxDuration: 6 * time.Hour, KeepFor: 20 * time.Minute, Sidecars: []SidecarBound{{Count: 1, Stop: 27 * time.Minute}}}
	hours, isBounded := b.MachineHours()
	assert.True(t, isBounded)
	assert.InDelta(t, 4*6.5+7, hours, 1e-9)

	b.MaxDuration = math.MaxInt64
	hours, _ = b.UnattendedMachineHours()
	assert.Greater(t, hours, 5*b.MaxDuration.Hours(), "no overflow")

	b.MaxDuration = 0
	_, isBounded = b.MachineHours()
	assert.False(t, isBounded)
}
