package main

import (
	"math"
	"slices"
)

// median returns the mean of the two middle values if their number is even, and
// NaN if there are none.
func median(values []float64) float64 {
	if len(values) == 0 {
		return math.NaN()
	}
	values = slices.Sorted(slices.Values(values))
	middle := len(values) / 2
	if len(values)%2 == 1 {
		return values[middle]
	}
	return (values[middle-1] + values[middle]) / 2
}

// exponent fits y = c·x^e by least squares over the logarithms and returns e.
// It needs at least two different x, and positive numbers.
func exponent(x, y []float64) float64 {
	if len(x) < 2 {
		return math.NaN()
	}
	var meanX, meanY float64
	for i := range x {
		meanX += math.Log(x[i]) / float64(len(x))
		meanY += math.Log(y[i]) / float64(len(x))
	}
	var covariance, variance float64
	for i := range x {
		dx := math.Log(x[i]) - meanX
		covariance += dx * (math.Log(y[i]) - meanY)
		variance += dx * dx
	}
	return covariance / variance
}

// rounds holds the results of all rounds.
type rounds []round

// each calls of for every round that has measured all points it needs, and
// returns the results.
func (rs rounds) each(of func(value func(subject string, n int, unit string) float64) float64) []float64 {
	var all []float64
	for _, r := range rs {
		known := true
		v := of(func(subject string, n int, unit string) float64 {
			value, ok := r[point{subject, n}][unit]
			known = known && ok
			return value
		})
		if known {
			all = append(all, v)
		}
	}
	return all
}

// value returns the median of a value.
func (rs rounds) value(subject string, n int, unit string) float64 {
	return median(rs.each(func(value func(string, int, string) float64) float64 { return value(subject, n, unit) }))
}

// ratio returns the median of a / b over the rounds.
func (rs rounds) ratio(a, b string, n int, unit string) float64 {
	return median(rs.each(func(value func(string, int, string) float64) float64 { return value(a, n, unit) / value(b, n, unit) }))
}

// tenfold returns the median of a value at n divided by that at a tenth of n.
func (rs rounds) tenfold(subject string, n int, unit string) float64 {
	return median(rs.each(func(value func(string, int, string) float64) float64 {
		return value(subject, n, unit) / value(subject, n/10, unit)
	}))
}

// growth returns the median exponent of a value over the sizes.
func (rs rounds) growth(subject string, sizes []int, unit string) float64 {
	return median(rs.each(func(value func(string, int, string) float64) float64 {
		var x, y []float64
		for _, n := range sizes {
			x, y = append(x, float64(n)), append(y, value(subject, n, unit))
		}
		return exponent(x, y)
	}))
}
