// This file draws random values.

package main

import (
	"math/rand/v2"
	"time"
)

// dice is the only source of randomness in a history.
type dice struct{ *rand.Rand }

// oneIn returns true with a probability of 1/n.
func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

// between returns a duration from low to high, in whole seconds so that things often happen at the same instant.
func (d dice) between(low, high time.Duration) time.Duration {
	return (low + time.Duration(d.Int64N(int64(high-low+time.Second)))).Truncate(time.Second)
}

// pick returns one of the values. Repeat a value to make it more likely.
func pick[T any](d dice, values ...T) T { return values[d.IntN(len(values))] }
