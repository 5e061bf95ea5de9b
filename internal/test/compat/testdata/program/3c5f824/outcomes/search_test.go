// This file searches for regressions: families of stories that end worse with the checkout than with a release.
//
// One worse story proves little, because a harmless change can move a dud to a worse moment. So the search
// drops each trait that the story does not need to end worse, and plays the family that remains on other seeds.

package outcomes

import (
	"fmt"
	"slices"
)

// A trial plays a family on at least fewestSeeds and at most mostSeeds. A measure needs the votes of neededVotes stories.
const fewestSeeds, mostSeeds, neededVotes = 6, 16, 3

// A round names a play of a story. A story is played once in each round, and its outcome is remembered.
type round int

const (
	firstRound round = iota + 1
	secondRound
)

type search struct {
	play    func(story, round) (before, after outcome)
	excuses []*excuse

	regressions []trial
	excused     map[*excuse][]string // the stories in which each excuse was needed
}

func newSearch(play func(story, round) (before, after outcome), excuses []*excuse) *search {
	return &search{play: play, excuses: excuses, excused: map[*excuse][]string{}}
}

// A trial is the result of playing a family.
type trial struct {
	family        family
	stories       int
	before, after outcome           // the sums
	worse         []measure         // without those that are excused
	examples      map[measure]story // a story that is worse in the measure
}

func (t trial) String() string {
	return fmt.Sprintf("%s: %s in %d stories with %.0f jobs; an example is %q",
		t.family, describeChange(t.before, t.after, t.worse), t.stories, t.before[jobs], t.examples[t.worse[0]])
}

// checkStories plays the stories and follows up those that end worse. It returns how many do, and how many only end better.
func (s *search) checkStories(stories []story) (worse, better int) {
	var suspects []story
	for _, st := range stories {
		if before, after := s.play(st, firstRound); worseMeasures(before, after) != nil {
			suspects = append(suspects, st)
		} else if worseMeasures(after, before) != nil {
			better++
		}
	}
	// A short story shrinks fast, and its family often explains longer ones.
	slices.SortStableFunc(suspects, func(a, b story) int { return len(a.family) - len(b.family) })
	for _, st := range suspects {
		s.followUp(st)
	}
	return len(suspects), better
}

// followUp finds out why a story ends worse. A known cause may hide a new one, so it goes on without that cause.
func (s *search) followUp(st story) {
	worse := s.worseIn(st)
	if len(worse) == 0 {
		return
	}
	if i := slices.IndexFunc(s.regressions, func(t trial) bool { return isWithin(t.family, st.family) }); i >= 0 {
		if known := s.regressions[i].family; len(known) > 1 {
			s.followUp(st.without(known[len(known)-1]))
		}
	} else if rest := s.unexcused(st, worse); len(rest) > 0 {
		s.checkFamily(s.shrink(st, rest[0]).family)
	} else {
		s.followUp(st.without(s.excuseFor(st.family, worse[0]).pattern.cause()...))
	}
}

// shrink drops each trait that the story does not need to be worse in the measure.
func (s *search) shrink(st story, m measure) story {
	for _, t := range slices.Backward(st.family[1:]) {
		if shorter := st.without(t); slices.Contains(s.worseIn(shorter), m) {
			st = shorter
		}
	}
	return st
}

// checkFamily records the family as a regression if it is worse in two trials. Both have the same stories. The second
// rules out that the order of goroutines has tipped the first, which can happen on a loaded machine.
func (s *search) checkFamily(f family) {
	if slices.ContainsFunc(s.regressions, func(t trial) bool { return slices.Equal(t.family, f) }) {
		return
	}
	first := s.try(f, firstRound)
	if len(first.worse) == 0 {
		return
	}
	second := s.try(f, secondRound)
	first.worse = slices.DeleteFunc(first.worse, func(m measure) bool { return !slices.Contains(second.worse, m) })
	if len(first.worse) > 0 {
		s.regressions = append(s.regressions, first)
	}
}

// try plays a family until the result is clear. A story votes for each measure in which it is worse, and against each
// in which it is better. A measure is worse if it has enough votes, and its sum has risen by half of its margin's share.
func (s *search) try(f family, r round) trial {
	t := trial{family: f, before: outcome{}, after: outcome{}, examples: map[measure]story{}}
	votes := map[measure]int{}
	for t.stories < mostSeeds {
		st := trialStory(f, t.stories)
		before, after := s.play(st, r)
		t.stories++
		t.before.add(before)
		t.after.add(after)
		for _, m := range s.unexcused(st, worseMeasures(before, after)) {
			votes[m]++
			t.examples[m] = st
		}
		for _, m := range worseMeasures(after, before) {
			votes[m]--
		}

		t.worse = nil
		isOpen := false
		for _, m := range margins {
			if votes[m.measure] >= neededVotes && t.after[m.measure] > t.before[m.measure]*(1+m.share/2) {
				t.worse = append(t.worse, m.measure)
			}
			isOpen = isOpen || votes[m.measure] > 0
		}
		isClearlyWorse := slices.ContainsFunc(t.worse, func(m measure) bool { return votes[m] > neededVotes })
		if t.stories >= fewestSeeds && (isClearlyWorse || !isOpen) {
			break
		}
	}
	return t
}

// trialStory returns a story of a family. Its seed is negative, so it is never the story that has raised the suspicion.
func trialStory(f family, index int) story { return story{-1 - index, f} }

func (s *search) worseIn(st story) []measure { return worseMeasures(s.play(st, firstRound)) }

// unexcused returns the measures that no excuse covers in the story, and records the use of the excuses.
func (s *search) unexcused(st story, worse []measure) (rest []measure) {
	for _, m := range worse {
		if e := s.excuseFor(st.family, m); e == nil {
			rest = append(rest, m)
		} else if !slices.Contains(s.excused[e], st.String()) {
			s.excused[e] = append(s.excused[e], st.String())
		}
	}
	return rest
}

func (s *search) excuseFor(f family, m measure) *excuse {
	for _, e := range s.excuses {
		if e.covers(f, m) {
			return e
		}
	}
	return nil
}

// isWithin reports whether whole has each trait of part.
func isWithin(part, whole family) bool {
	return !slices.ContainsFunc(part, func(t trait) bool { return !whole.has(t) })
}
