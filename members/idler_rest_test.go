package members

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
)

func TestATenantGoesOnWithItsNextTickAfterARest(t *testing.T) {
	const interruptedAfter = 5 * lookInterval / 2
	type end func(b *base, stirred chan struct{})
	for _, c := range []struct {
		name           string
		end            end
		leftOut, lasts time.Duration
		isAskedFor     bool
	}{
		{"nothing happens", func(*base, chan struct{}) {}, restTime, restTime + lookInterval, false},
		{"the controller stirs", func(_ *base, stirred chan struct{}) { close(stirred) }, 2 * lookInterval, 3 * lookInterval, false},
		{"somebody asks for a step", func(b *base, _ chan struct{}) { b.rouse() }, 2 * lookInterval, interruptedAfter, true},
		{"a call takes the lock", func(b *base, _ chan struct{}) {
			b.keeper.mu.Lock()
			defer b.keeper.mu.Unlock()
			b.rousesSoon = false
		}, 2 * lookInterval, 3 * lookInterval, false},
		{"a report has news", func(b *base, _ chan struct{}) {
			b.keeper.mu.lockQuietly()
			defer b.keeper.mu.Unlock()
			b.keeper.noteChange()
		}, 2 * lookInterval, 3 * lookInterval, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := &base{View: new(group.View), keeper: new(shared), wake: make(chan struct{}, 1)}
				ticks, stirred := newPacer(), make(chan struct{})
				defer ticks.ticker.Stop()
				require.False(t, ticks.await(t.Context(), b, nil))

				began := time.Now()
				r := &rest{tenant: b, wallAt: began, stirred: stirred, ended: make(chan struct{})}
				b.keeper.mu.rests = []*rest{r}
				time.AfterFunc(interruptedAfter, func() { c.end(b, stirred) })
				require.Equal(t, c.isAskedFor, ticks.await(t.Context(), b, r))
				require.Equal(t, c.lasts, time.Since(began))
				require.Equal(t, clock.Instant(c.leftOut), b.Now)
				require.Empty(t, b.keeper.mu.rests)

				require.False(t, ticks.await(t.Context(), b, nil))
				require.Equal(t, c.lasts.Truncate(lookInterval)+lookInterval, time.Since(began))
			})
		})
	}
}
