// This file says what is measured, and when one outcome is clearly worse than another.

package outcomes

import (
	"fmt"
	"math"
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

// A factor is the new value of a measure, divided by the most that its margin allows. Unlike the old value,
// that is not zero for a measure that can be excused. So 276 minutes of waiting are a factor of 2 for the 60 jobs above.
type factor float64

// A loss is a measure that is clearly worse, so its factor is above 1.
type loss struct {
	measure measure
	factor  factor
}

// String returns the bound that would just excuse the loss.
func (l loss) String() string {
	return fmt.Sprintf("%s<=%.1f", l.measure, math.Ceil(float64(l.factor)*10)/10)
}

// worseMeasures returns the measures in which after is clearly worse than before, the gravest first.
func worseMeasures(before, after outcome) (worse []measure) {
	for _, l := range losses(before, after) {
		worse = append(worse, l.measure)
	}
	return worse
}

// losses is like worseMeasures, but also says how much worse each measure is.
func losses(before, after outcome) (worse []loss) {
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
		if allowed := base*(1+m.share) + m.perJob*before[jobs] + m.constant; after[m.measure] > allowed {
			worse = append(worse, loss{m.measure, factor(after[m.measure] / allowed)})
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

// factors keeps the largest factor of each measure among some losses.
type factors map[measure]factor

// with adds a loss. Like append, it accepts nil and returns the result.
func (f factors) with(l loss) factors {
	if f == nil {
		f = factors{}
	}
	f[l.measure] = max(f[l.measure], l.factor)
	return f
}

// describe returns the bounds that would just excuse the losses in the measures, such as "waiting<=3.1 rentals<=1.4".
func (f factors) describe(measures []measure) string {
	var words []string
	for _, m := range measures {
		if largest, ok := f[m]; ok {
			words = append(words, loss{m, largest}.String())
		}
	}
	return strings.Join(words, " ")
}
