package quorum_test

import (
	"strings"
	"testing"
	"time"
)

func verdicts(s *scene) string { return strings.Join(s.verdicts, ", ") }

// M10. The controller has 12 seconds to act first.
func TestAMemberFailsOnceItsToleranceIsOver(t *testing.T) {
	down, long := all(a.fails, a.isSuspected), after(tolerance+time.Minute)
	suspicionEnds := func(s *scene) { a.in(s).SeemsLost = false }
	check(t, verdicts, nil, rows[string]{
		{"it stays down", steps{down, long}, "a fails at 5m12s"},
		{"the clock begins with a suspicion", steps{a.fails, twoMinutes, down, long}, "a fails at 7m12s"},
		{"a reboot does not reset it", steps{down, twoMinutes, suspicionEnds, long}, "a fails at 5m12s"},
		{"a passing check does", steps{down, twoMinutes, a.serves, tick, down, long}, "a fails at 7m12s"},
		{"it stands still without a majority", steps{down, twoMinutes, b.fails, twoMinutes, b.serves, long}, "a fails at 7m12s"},
		{"a new process listens first", steps{down, after(tolerance + 10*time.Second), serviceRestarts, long}, "a fails at 5m22s"},
		{"it waits for a needed group", steps{down, needIsDown, long}, ""},
		{"that does not explain a silence", steps{down, a.isSilent, soon, needIsDown, long}, "a fails at 5m24s"},
		{"the cluster is paused", steps{down, paused, long}, ""},
		{"a needed group has gone down in that pause", steps{down, paused, long, needIsDown, resumed}, ""},
		{"a new program may be at fault", steps{down, onTrial, long}, ""},
		{"it still copies", steps{a.copies, a.isUnproven, down, long}, ""},
		{"it fell silent while it copied", steps{a.copies, a.isUnproven, down, a.isSilent, long}, "a fails at 5m24s"},
		{"its boot has a limit of its own", steps{a.copies, down, a.isSilent, long}, ""},
		{"the controller judges a member without the script", steps{a.hasNoScript, down, long}, ""},
		{"it has to leave already", steps{down, a.leaves, long}, ""},
	})
}

// M4, M7
func TestASilentMemberIsSuspected(t *testing.T) {
	mute := all(a.isSilent, after(149*time.Second))
	accused := all(tick, a.isSuspected, func(s *scene) { a.in(s).Doubt.Accused = true })
	check(t, verdicts, nil, rows[string]{
		{"it is silent for longer than a stop takes", steps{mute, skip(time.Second)}, "a is suspected at 2m30s"},
		{"the suspicion is kept alive", steps{mute, skip(time.Second), accused, after(30 * time.Second)}, "a is suspected at 2m30s, a is suspected at 2m50s"},
		{"the backend suspects it already", steps{mute, a.isSuspected, soon}, ""},
		{"it has no script", steps{a.hasNoScript, mute, soon}, ""},
		{"it still boots", steps{a.isNew, mute, soon}, ""},
		{"it was healthy, and has its whole drain to stop", steps{a.stops, mute}, ""},
		{"it was unhealthy, and has two minutes", steps{a.fails, a.stops, mute}, "a is lost at 2m0s"},
	})
}

// M5, M10
func TestWhichExitsFailAMember(t *testing.T) {
	outage := func(d time.Duration) step { return all(b.fails, c.fails, after(d), b.serves, c.serves) }
	verdictsLater := func(s *scene) string {
		s.play(twoMinutes)
		return verdicts(s)
	}
	check(t, verdictsLater, nil, rows[string]{
		{"the third, once no outage has shown", steps{a.hasNewSpec, a.exitsThrice}, "a fails at 42s"},
		{"an outage shows a moment after them", steps{a.hasNewSpec, a.exitsThrice, soon, outage(30 * time.Second)}, ""},
		{"a short outage excuses nothing", steps{a.hasNewSpec, a.exitsThrice, outage(29 * time.Second)}, "a fails at 42s"},
		{"a later outage only delays the verdict", steps{a.hasNewSpec, a.exitsThrice, after(20 * time.Second), outage(time.Minute)}, "a fails at 1m20s"},
		{"a needed group was down", steps{a.hasNewSpec, needIsDown, a.exitsThrice, func(s *scene) { s.NeedIsDown = false }}, ""},

		{"a spec that has worked gets its tolerance", steps{a.exitsThrice, justBefore(tolerance), a.exits}, ""},
		{"an exit after that fails it", steps{a.exitsThrice, twoMinutes, a.exits, after(3 * time.Minute), a.exits}, "a fails at 5m0s"},
		{"as long a time without an exit forgives all", steps{a.exitsThrice, after(tolerance), a.exits}, ""},
		{"a pause begins the tolerance anew", steps{a.exitsThrice, paused, twoMinutes, a.exits, resumed, after(3 * time.Minute), a.exits}, ""},
		{"no exit in a pause fails it", steps{a.exitsThrice, twoMinutes, a.exits, after(3 * time.Minute), paused, a.exits}, ""},
		{"it has never served", steps{a.copies, a.exitsThrice}, "a fails at 42s"},
		{"it was taken back, so its spec is only presumed", steps{a.hasNewSpec, a.isAdopted, a.exitsThrice}, ""},
	})
}
