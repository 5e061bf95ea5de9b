package units

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	_ "github.com/swactor/provisioning/internal/test/seed"
)

func TestInstant(t *testing.T) {
	require.True(t, Instant(0).AsTime().IsZero(), "zero is unset")
	for _, row := range []struct {
		why  string
		at   time.Time
		want Instant
	}{
		{"the first moment", time.Unix(EpochUnix, 1), 1},
		{"the Unix epoch is an ordinary moment", time.Unix(0, 0), 2208988800e9},
		{"the Go zero time is not", time.Unix(0, 1), 2208988800e9 + 1},
		{"before the Unix epoch", time.Unix(-1, 999_999_999), 2208988800e9 - 1},
	} {
		got, ok := InstantOf(row.at)
		require.True(t, ok, row.why)
		require.Equal(t, row.want, got, row.why)
		require.True(t, got.AsTime().Equal(row.at), row.why)
		require.Equal(t, time.UTC, got.AsTime().Location())
		require.Equal(t, row.want, NearestInstant(row.at), row.why)
	}

	last := MaxInstant.AsTime()
	require.Equal(t, "2192-04-10T23:47:16.854775807Z", last.Format(time.RFC3339Nano))
	got, ok := InstantOf(last)
	require.True(t, ok, "every stored time can be read back, also one that was limited")
	require.Equal(t, MaxInstant, got)

	for _, row := range []struct {
		at   time.Time
		want Instant
	}{
		{last.Add(1), MaxInstant}, {time.Unix(math.MaxInt64, 0), MaxInstant}, {time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC), MaxInstant},
		{time.Unix(EpochUnix, 0), 1}, {time.Unix(EpochUnix-1, 999_999_999), 1}, {time.Time{}, 1},
		{time.Unix(math.MinInt64, 0), 1}, {time.Date(-9999, 1, 1, 0, 0, 0, 0, time.UTC), 1},
	} {
		_, ok := InstantOf(row.at)
		require.False(t, ok, "%v", row.at)
		require.Equal(t, row.want, NearestInstant(row.at), "%v", row.at)
	}

	require.Equal(t, Instant(8), Instant(5).Plus(3))
	require.Equal(t, MaxInstant, (MaxInstant - 3).Plus(3))
	require.Equal(t, MaxInstant, (MaxInstant - 3).Plus(4), "a sum stays at the largest")
	require.Equal(t, MaxInstant, Instant(1).Plus(math.MaxInt64))

	require.True(t, Instant(5).Due(5), "due means not after now")
	require.True(t, Instant(5).Due(6))
	require.False(t, Instant(5).Due(4))
	require.False(t, Instant(0).Due(5), "what is unset never comes")
	require.True(t, Instant(5).Ahead(4))
	require.False(t, Instant(5).Ahead(5))
	require.False(t, Instant(0).Ahead(0))
}

// A deadline that is set is either due or ahead.
func TestProp_DueOrAhead(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		near := rapid.Int64Range(1, 5)
		deadline, now := Instant(near.Draw(t, "deadline")), Instant(near.Draw(t, "now"))
		require.NotEqual(t, deadline.Due(now), deadline.Ahead(now))
		at := Instant(rapid.Int64Range(1, math.MaxInt64).Draw(t, "instant"))
		back, ok := InstantOf(at.AsTime())
		require.True(t, ok)
		require.Equal(t, at, back)
		d := time.Duration(rapid.Int64Min(0).Draw(t, "duration"))
		require.GreaterOrEqual(t, at.Plus(d), at)
	})
}

func TestDeadlinesThatAreNotSetAreIgnored(t *testing.T) {
	require.Equal(t, Instant(3), Earliest(3, 5))
	require.Equal(t, Instant(3), Earliest(5, 3))
	require.Equal(t, Instant(5), Earliest(0, 5))
	require.Equal(t, Instant(5), Earliest(5, 0))
	require.Equal(t, Instant(6), FirstAhead(5, 0, 4, 5, 7, 6))
	require.Zero(t, FirstAhead(5, 0, 4, 5))
}

func TestMoney(t *testing.T) {
	require.Zero(t, MoneyOf(0))
	require.Equal(t, Money(1), MoneyOf(1e-9), "a tiny cap is still a cap")
	require.Equal(t, Money(2), MoneyOf(1.6e-6), "amounts are rounded to the nearest")
	require.Equal(t, 0.3, (MoneyOf(0.1) + MoneyOf(0.2)).Amount(), "sums are exact")
}
