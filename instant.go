// This file gives the types and functions of package units the short names by which the root
// package knows them.

package provisioning

import (
	"time"

	"github.com/swactor/provisioning/internal/core/units"
)

type (
	// An instant is a time on the driver's clock. 0 means that it is not set.
	instant = units.Instant

	// money is an amount per hour, such as the price of a machine.
	money = units.Money
)

const maxInstant = units.MaxInstant

// instantOf converts t. It returns false if t is outside the range of an instant.
func instantOf(t time.Time) (instant, bool) { return units.InstantOf(t) }

// nearestInstant converts t, or returns the first or the last instant if t is out of range.
func nearestInstant(t time.Time) instant { return units.NearestInstant(t) }

// earliest returns the earlier of a and b, ignoring one that is not set.
func earliest(a, b instant) instant { return units.Earliest(a, b) }

// firstAhead returns the earliest of the deadlines that are after now, or 0 if none is.
func firstAhead(now instant, deadlines ...instant) instant {
	return units.FirstAhead(now, deadlines...)
}

// moneyOf rounds an amount. It returns 0 only for 0.
func moneyOf(amount float64) money { return units.MoneyOf(amount) }
