// This file says what is measured, and when one outcome is clearly worse than another.

package outcomes

import (
	"fmt"
	"strings"
)

type measure string

// Less is better in each measure, except in jobs, which is the same for every build.
const (
	jobs            measure = "jobs"
	refused         measure = "refused"          // 1 if the library has refused the program
	killed          measure = "killed"           // tries of jobs, and long drains, that the library has cut off without a right to
	expired         measure = "expired"          // long drains that it has cut off only after the hour of DrainTimeout
	undone          measure = "undone"           // jobs that are not done at the end
	broken          measure = "broken"           // tries of jobs whose agent has failed
	waiting         measure = "waiting"          // minutes, of all jobs together
	neighborWaiting measure = "neighbor-waiting" // the second group's part of that, because the sum hides a starved group
	longestWait     measure = "longest-wait"     // minutes
	machineMinutes  measure = "machine-minutes"
	rentals         measure = "rentals"
	oldSpec         measure = "old-spec" // jobs that start on an old version although a good one is deployed
)

type outcome map[measure]float64

// A margin is how far a measure may rise before it is clearly worse: by a share of its old value, plus an amount
// for each job, plus a constant. So 60 jobs that waited for 100 minutes may wait for 100 + 15 + 18 + 5.
type margin struct {
	measure                 measure
	share, perJob, constant float64
}

// margins has the gravest measure first.
var margins = []margin{
	{refused, 0, 0, 0},
	{killed, .2, 0, 0},
	{expired, .2, 0, 0},
	{undone, .1, .03, 1},
	{broken, .3, .03, 2},
	{waiting, .15, .3, 5},
	{neighborWaiting, .25, .3, 5},
	{longestWait, .4, 0, 8},
	{machineMinutes, .1, 0, 15},
	{rentals, .15, 0, 1},
	{oldSpec, .2, .05, 1},
}

// isCost reports whether the measure grows with the number of jobs that run.
func (m measure) isCost() bool {
	return m == machineMinutes || m == rentals || m == broken || m == oldSpec || m == expired
}

// farMoreWork is the factor of finished jobs from which costs are not compared. A build that leaves most jobs
// undone rents next to nothing, and its cost for each job says nothing about what the rest would have cost.
const farMoreWork = 1.5

// areComparable reports whether both builds could play the story, and the earlier one ran the program.
// A refused program kills no job and rents no machine, so any build that runs it would look worse.
func areComparable(before, after outcome) bool {
	return before != nil && after != nil && before[refused] == 0
}

// worseMeasures returns the measures in which after is clearly worse than before, the gravest first.
func worseMeasures(before, after outcome) (worse []measure) {
	if !areComparable(before, after) {
		return nil
	}
	work := (1 + after[jobs] - after[undone]) / (1 + before[jobs] - before[undone])
	for _, m := range margins {
		base := before[m.measure]
		if m.measure.isCost() {
			if work >= farMoreWork {
				continue
			}
			base *= max(1, work) // more work may cost more
		}
		if after[m.measure] > base*(1+m.share)+m.perJob*before[jobs]+m.constant {
			worse = append(worse, m.measure)
		}
	}
	return worse
}

func (o outcome) add(other outcome) {
	for m, value := range other {
		o[m] += value
	}
}

// describeChange returns a text such as "waiting 441 -> 3702, rentals 31 -> 47".
func describeChange(before, after outcome, measures []measure) string {
	var parts []string
	for _, m := range measures {
		parts = append(parts, fmt.Sprintf("%s %.0f -> %.0f", m, before[m], after[m]))
	}
	return strings.Join(parts, ", ")
}

func allMeasures() (all []measure) {
	for _, m := range margins {
		all = append(all, m.measure)
	}
	return all
}
