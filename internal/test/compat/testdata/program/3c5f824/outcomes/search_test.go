// This file searches for regressions: families of stories that end worse with the checkout than with a release.
//
// One worse story proves little, because a harmless change can move a dud to a worse moment. So the search
// drops each trait that the story does not need to end worse, and plays the family that remains on other seeds.

package outcomes

import (
	"fmt"
	"slices"
)

// A round names a play of a story. A story is played once in each round, and its outcome is remembered.
type round int

const (
	firstRound round = iota + 1
	secondRound
)

type search struct {
	play    func(story, round) (before, after outcome)
	excuses []*excuse

	regressions []regression
	excused     map[*excuse][]string // the stories in which each excuse was needed
	largest     map[*excuse]factors  // the largest losses in those stories
}

func newSearch(play func(story, round) (before, after outcome), excuses []*excuse) *search {
	return &search{play: play, excuses: excuses, excused: map[*excuse][]string{}, largest: map[*excuse]factors{}}
}

// A regression is a family that is worse in measures that nothing excuses.
type regression struct {
	*trial
	measures []measure
}

func (r regression) String() string {
	return fmt.Sprintf("%s: %s in %d stories with %.0f jobs; an example is %q; a trade would need %s",
		r.family, describeChange(r.before, r.after, r.measures), r.stories, r.before[jobs], r.worse[r.measures[0]][0],
		r.largest.describe(r.measures))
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
	worse := losses(s.play(st, firstRound))
	if len(worse) == 0 {
		return
	}
	if i := slices.IndexFunc(s.regressions, func(r regression) bool { return isWithin(r.family, st.family) }); i >= 0 {
		if known := s.regressions[i].family; len(known) > 1 {
			s.followUp(st.without(known[len(known)-1]))
		}
	} else if rest := s.unexcused(st, worse); len(rest) > 0 {
		s.checkFamily(s.shrink(st, rest[0].measure).family)
	} else {
		s.followUp(st.without(s.excuseFor(st.family, worse[0]).pattern.cause()...))
	}
}

// shrink drops each trait that the story does not need to be worse in the measure. It keeps the traits that take
// the story beyond the bound of an excuse, because the family without them would be excused.
func (s *search) shrink(st story, m measure) story {
	for _, t := range slices.Backward(st.family[1:]) {
		if shorter := st.without(t); s.lacksExcuse(shorter, m) {
			st = shorter
		}
	}
	return st
}

// checkFamily records the family as a regression if it is worse in two trials. Both have the same stories. The second
// rules out that the order of goroutines has tipped the first, which can happen on a loaded machine.
func (s *search) checkFamily(f family) {
	if slices.ContainsFunc(s.regressions, func(r regression) bool { return slices.Equal(r.family, f) }) {
		return
	}
	first := s.try(f, firstRound)
	measures := first.verdict()
	if len(measures) == 0 {
		return
	}
	again := s.try(f, secondRound).verdict()
	if measures = slices.DeleteFunc(measures, func(m measure) bool { return !slices.Contains(again, m) }); len(measures) > 0 {
		s.regressions = append(s.regressions, regression{first, measures})
	}
}

// try plays a family until the result is clear.
func (s *search) try(f family, r round) *trial {
	t := newTrial(f)
	for !t.isOver() {
		st := trialStory(f, t.stories)
		before, after := s.play(st, r)
		t.add(st, before, after, s.unexcused(st, losses(before, after)))
	}
	return t
}

// lacksExcuse reports whether the story is worse in the measure, and no excuse covers that.
func (s *search) lacksExcuse(st story, m measure) bool {
	return slices.ContainsFunc(losses(s.play(st, firstRound)), func(l loss) bool {
		return l.measure == m && s.excuseFor(st.family, l) == nil
	})
}

// unexcused returns the losses that no excuse covers in the story, and records the use of the excuses.
func (s *search) unexcused(st story, worse []loss) (rest []loss) {
	for _, l := range worse {
		e := s.excuseFor(st.family, l)
		if e == nil {
			rest = append(rest, l)
			continue
		}
		if !slices.Contains(s.excused[e], st.String()) {
			s.excused[e] = append(s.excused[e], st.String())
		}
		s.largest[e] = s.largest[e].with(l)
	}
	return rest
}

func (s *search) excuseFor(f family, l loss) *excuse {
	for _, e := range s.excuses {
		if e.covers(f, l) {
			return e
		}
	}
	return nil
}

// isWithin reports whether whole has each trait of part.
func isWithin(part, whole family) bool {
	return !slices.ContainsFunc(part, func(t trait) bool { return !whole.has(t) })
}
