// Package baseline has ordinary programs that a new rule about blame, restores or alarms could easily
// make worse. For example, a rule that spares working machines during a false alarm may also slow down the repair of
// machines that really hang.
//
// Many tests limit the time or the number of machines that their program takes. A safer default may be slower or dearer, so a
// change may raise such a limit if its commit says what users gain. But each program still has to come to its end without a
// person, and to lose nothing. All times are virtual.
package baseline

import (
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	os.Exit(m.Run())
}

// forever outlasts every test.
const forever = 1000 * time.Hour

// cost is how long a program has waited, and how many machines it has rented meanwhile.
type cost struct {
	minutes float64
	rented  int
}

// check fails the test if the program needs more than this cost. It allows a fifth more, and three minutes and a machine on
// top, because backoffs have jitter and goroutines run in any order.
func (c cost) check(t *testing.T, took time.Duration, rented int) {
	t.Helper()
	t.Logf("%.1f minutes, %d rented", took.Minutes(), rented)
	assert.LessOrEqual(t, took.Minutes(), c.minutes*1.2+3, "minutes")
	assert.LessOrEqual(t, rented, c.rented+c.rented/5+1, "machines rented")
}

// within waits for a condition, and returns how long that took. It fails the test at the limit.
func within(t *testing.T, limit time.Duration, what string, done func() bool) time.Duration {
	t.Helper()
	step := min(limit/120, 30*time.Second)
	began := time.Now()
	for time.Sleep(step); !done(); time.Sleep(step) {
		require.Less(t, time.Since(began), limit, what)
	}
	return time.Since(began)
}
