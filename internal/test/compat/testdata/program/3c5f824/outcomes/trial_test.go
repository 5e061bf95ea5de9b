// This file decides from the stories of a family whether the family is worse.

package outcomes

import "slices"

// A trial has from fewestStories to mostStories stories. A measure must be worse in neededStories of them.
const fewestStories, mostStories, neededStories = 6, 16, 3

// trialStory returns a story of a family. Its seed is negative, so it is never the random story that raised the suspicion.
func trialStory(f family, index int) story { return story{-1 - index, f} }

type trial struct {
	family        family
	stories       int
	before, after outcome             // the sums over the stories
	worse         map[measure][]story // the stories that are worse in each measure, without an excuse
	largest       factors             // the largest losses in those
	better        map[measure]int     // how many are better
}

func newTrial(f family) *trial {
	return &trial{family: f, before: outcome{}, after: outcome{}, worse: map[measure][]story{}, better: map[measure]int{}}
}

func (t *trial) add(s story, before, after outcome, unexcused []loss) {
	t.stories++
	if !areComparable(before, after) {
		return
	}
	t.before.add(before)
	t.after.add(after)
	for _, l := range unexcused {
		t.worse[l.measure] = append(t.worse[l.measure], s)
		t.largest = t.largest.with(l)
	}
	for _, m := range worseMeasures(after, before) {
		t.better[m]++
	}
}

// lead returns how many more stories are worse in the measure than better.
func (t *trial) lead(m measure) int { return len(t.worse[m]) - t.better[m] }

// verdict returns the measures in which the family is worse, the gravest first.
//
// A harmless change makes about as many stories better as worse. So the worse stories need a lead, and the sum has
// to rise too. But small gains must not outvote a few disasters, so a sum that doubles needs no lead.
func (t *trial) verdict() (worse []measure) {
	for _, margin := range margins {
		m := margin.measure
		isOftenWorse := t.lead(m) >= neededStories && t.after[m] > t.before[m]*(1+margin.share/2)
		isFarWorse := len(t.worse[m]) >= neededStories && t.after[m] > 2*t.before[m]
		if isOftenWorse || isFarWorse {
			worse = append(worse, m)
		}
	}
	return worse
}

// isOver reports whether the trial needs no more stories. It ends early if none was worse, or more than enough were.
func (t *trial) isOver() bool {
	isClearlyWorse := slices.ContainsFunc(t.verdict(), func(m measure) bool { return t.lead(m) > neededStories })
	return t.stories >= mostStories || t.stories >= fewestStories && (len(t.worse) == 0 || isClearlyWorse)
}
