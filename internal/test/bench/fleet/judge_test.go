//go:build linux

package main

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// linear returns a run that meets all targets.
func linear(kind kind, size int) result {
	r := result{kind: kind, size: size, needed: size, created: size, queueRequests: [2]int{11, 11}, phases: map[phase]usage{starve: {wall: time.Second}}}
	for _, p := range []phase{steady, status, reload, restart} {
		r.phases[p] = usage{wall: time.Minute, cpu: time.Duration(size) * time.Millisecond, residentKB: 30_000 + 20*int64(size), answered: 6000}
	}
	return r
}

func TestEachTargetCanBeMissed(t *testing.T) {
	in := func(p phase, change func(*usage)) func(*result) {
		return func(r *result) { u := r.phases[p]; change(&u); r.phases[p] = u }
	}
	slower := func(u *usage) { u.cpu += 700 * time.Millisecond }
	for _, c := range []struct {
		figure string
		kind   kind
		spoil  func(*result)
	}{
		{"machine-hour", fixed, in(steady, slower)},
		{"of status", fixed, in(status, slower)},
		{"of reload", jobs, in(reload, slower)},
		{"of restart", jobs, in(restart, slower)},
		{"resident", jobs, in(steady, func(u *usage) { u.residentKB += 80_000 })},
		{"written", fixed, in(steady, func(u *usage) { u.written = 1 })},
		{"lost", fixed, in(steady, func(u *usage) { u.timedOut = 1 })},
		{"refused", jobs, in(reloads, func(u *usage) { u.refused = 1 })},
		{"held too long", fixed, in(reloads, func(u *usage) { u.timedOut = 1 })},
		{"survey", jobs, func(r *result) { r.queueRequests[1]++ }},
		{"creates", jobs, func(r *result) { r.created++ }},
		{"left", fixed, func(r *result) { r.left++ }},
		{"starved service", overload, in(starve, func(u *usage) { u.answered = 100 })},
		{"status waits", overload, in(starvedStatus, slower)},
		{"create waits", overload, in(starvedRent, slower)},
	} {
		results := []result{linear(c.kind, 100), linear(c.kind, 1000)}
		require.NoError(t, printVerdicts(io.Discard, judge(results)))
		c.spoil(&results[1])
		require.ErrorContains(t, printVerdicts(io.Discard, judge(results)), "1 of", c.figure)
		for _, v := range judge(results) {
			if !v.holds() {
				require.Contains(t, v.figure, c.figure)
			}
		}
	}
}

func TestAProgramMayCostATenthMore(t *testing.T) {
	results := []result{linear(shipped, 1000), linear(booted, 1000)}
	results[0].phases[steady] = usage{wall: time.Minute, cpu: 1050 * time.Millisecond}
	require.NoError(t, printVerdicts(io.Discard, judge(results)))
	results[0].phases[steady] = usage{wall: time.Minute, cpu: 1150 * time.Millisecond}
	require.ErrorContains(t, printVerdicts(io.Discard, judge(results)), "1 of")
}
