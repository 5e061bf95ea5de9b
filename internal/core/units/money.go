package units

import "math"

// Money is an amount per hour, in millionths of the user's currency. It is an integer because the
// spend of a cluster is a running sum, and a sum of floats would drift as machines come and go.
type Money int64

// MoneyOf rounds an amount, which must not be negative. An amount above 0 is never rounded to 0,
// which would mean "no price" or "no cap".
func MoneyOf(amount float64) Money {
	if amount == 0 {
		return 0
	}
	return max(Money(math.Round(amount*1e6)), 1)
}

// Amount returns m in whole units of the currency.
func (m Money) Amount() float64 { return float64(m) / 1e6 }
