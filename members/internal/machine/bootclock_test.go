package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning/members/internal/clock"
)

func TestTheQuickestRecentReportRelatesTwoClocks(t *testing.T) {
	var c bootClock
	c.note(100*time.Second, clock.Instant(1003*time.Second))
	c.note(105*time.Second, clock.Instant(1005*time.Second))
	c.note(110*time.Second, clock.Instant(1017*time.Second))
	assert.Equal(t, clock.Instant(1007*time.Second), c.instantOf(107*time.Second))

	for i := range time.Duration(clockSamples) { // the machine's clock has fallen a second behind
		c.note((120+i)*time.Second, clock.Instant((1021+i)*time.Second))
	}
	assert.Equal(t, clock.Instant(1031*time.Second), c.instantOf(130*time.Second))

	c.note(20*time.Second, clock.Instant(1100*time.Second))
	assert.Equal(t, clock.Instant(1090*time.Second), c.instantOf(10*time.Second), "it has rebooted")
}
