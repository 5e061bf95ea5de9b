package config

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWarmAt(t *testing.T) {
	// 2027-03-26 is a Friday. Berlin's clocks go from UTC+1 to UTC+2 on the Sunday after it.
	for warm, counts := range map[string]map[string]int{
		`3`:  {"26 00:00": 3, "28 23:59": 3},
		`[]`: {"26 12:00": 0},
		`[{count: 2, days: mon-fri, from: 08:00, to: 19:00, zone: Europe/Berlin}]`: {
			"26 06:59": 0, "26 07:00": 2, "26 17:59": 2, "26 18:00": 0, "27 12:00": 0, "29 05:59": 0, "29 06:00": 2, "29 17:00": 0},
		`[{count: 2, days: Friday, from: "22:00", to: "6:00", zone: UTC}]`: { // the night belongs to the day on which it begins
			"26 03:00": 0, "26 21:59": 0, "26 22:00": 2, "27 05:59": 2, "27 06:00": 0, "27 23:00": 0},
		`[{count: 2, days: sat-mon, zone: Asia/Tokyo}]`:                                           {"26 14:59": 0, "26 15:00": 2, "29 14:59": 2, "29 15:00": 0},
		`[{count: 2, days: [fri, sun], from: "18:00", to: "24:00", zone: UTC}]`:                   {"26 23:59": 2, "27 00:00": 0, "27 19:00": 0, "28 19:00": 2},
		`[{count: 1}, {count: 4, days: "fri, sat", zone: UTC}, {count: 2, days: sat, zone: UTC}]`: {"25 12:00": 1, "26 12:00": 4, "27 12:00": 4},
	} {
		jobs := parsed(t, head+"systems: {s: {slurm: {}}}\ngroups: {g: {jobs: {max: 5, node: CPUs=1, warm: "+warm+"}}}").Groups[0].Jobs
		for when, want := range counts {
			at, err := time.Parse("2006-01-02 15:04", "2027-03-"+when)
			require.NoError(t, err)
			require.Equal(t, want, jobs.WarmAt(at), "%s at %s", warm, when)
		}
	}
}
