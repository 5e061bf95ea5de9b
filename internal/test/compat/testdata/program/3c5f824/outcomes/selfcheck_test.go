// This file tests the comparison itself, with made-up outcomes. outcomes.sh runs these tests first.

package outcomes

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// usual is the outcome of each story with the made-up release.
var usual = outcome{jobs: 60, undone: 30, waiting: 100, rentals: 10, machineMinutes: 600}

func changed(changes outcome) outcome {
	o := maps.Clone(usual)
	maps.Copy(o, changes)
	return o
}

func TestSelfMargins(t *testing.T) {
	for _, c := range []struct {
		name  string
		after outcome
		want  []measure
	}{
		{"the same", usual, nil},
		{"at the margin", changed(outcome{waiting: 137}), nil},
		{"beyond the margin", changed(outcome{waiting: 139}), []measure{waiting}},
		{"one killed job, the gravest first", changed(outcome{rentals: 20, killed: 1}), []measure{killed, rentals}},
		{"more work costs as much more", changed(outcome{undone: 18, rentals: 14}), nil},
		{"more work costs far more", changed(outcome{undone: 18, rentals: 30}), []measure{rentals}},
		{"far more work may cost anything", changed(outcome{undone: 0, rentals: 100, machineMinutes: 6000}), nil},
		{"one expired drain", changed(outcome{expired: 1}), []measure{expired}},
		{"far more work has more drains that expire", changed(outcome{undone: 0, expired: 1}), nil},
		{"far more work may not kill", changed(outcome{undone: 0, killed: 1}), []measure{killed}},
		{"a build lacks the kind of group", nil, nil},
	} {
		if got := worseMeasures(usual, c.after); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
	if got := worseMeasures(changed(outcome{refused: 1}), changed(outcome{killed: 1})); got != nil {
		t.Errorf("a program that the release refuses is worse in %v", got)
	}
}

func TestSelfRefusesBadExcuses(t *testing.T) {
	for line, want := range map[string]string{
		"r | pool cap | waiting<=2 killed<=2 | why": `nothing excuses "killed"`,
		"r | pool cap | refused | why":              `nothing excuses "refused"`,
		"r | pool cap | waiting | why":              "needs a bound",
		"r | pool cap | waiting<=2 rentals | why":   `"rentals" needs a bound`,
		"r | pool cap | waiting<=1 | why":           "needs a bound above 1",
		"r | pool cap | waiting<=inf | why":         "needs a bound",
		"r | pool cap | wating | why":               `unknown measure "wating"`,
		"r | pool cup | waiting | why":              `unknown trait "cup"`,
		"r | cap pool | waiting | why":              `"cap" is out of place`,
		"r | pool | waiting | why":                  "at least the trait",
		"r | pool cap | waiting |":                  "want RELEASE",
		"r | pool cap | waiting":                    "want RELEASE",
	} {
		_, err := parseList("# a comment\n\n"+line, parseExcuse)
		if got := fmt.Sprint(err); !strings.HasPrefix(got, "line 3: ") || !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want line 3 and %s", line, got, want)
		}
	}
}

func TestSelfSearch(t *testing.T) {
	// A fault returns what the made-up checkout does differently.
	type fault func(story, round) outcome
	with := func(cause trait, changes outcome) fault {
		return func(s story, _ round) outcome {
			if s.has(cause) {
				return changes
			}
			return nil
		}
	}
	withBoth := func(cause, other trait, changes outcome) fault {
		return func(s story, r round) outcome {
			if s.has(other) {
				return with(cause, changes)(s, r)
			}
			return nil
		}
	}
	// bySeed gives the waits of the random story, and then those of the first stories of a trial.
	bySeed := func(waits ...float64) fault {
		return func(s story, _ round) outcome {
			if i := max(0, -s.seed); i < len(waits) {
				return outcome{waiting: waits[i]}
			}
			return nil
		}
	}
	slow := outcome{waiting: 500}
	onlyOnce := func(_ story, r round) outcome { return map[round]outcome{firstRound: slow}[r] }

	for _, c := range []struct {
		name    string
		faults  []fault
		excuse  string
		want    string
		excused bool
	}{
		{name: "no difference"},
		{name: "needless traits are dropped", faults: []fault{with(duds, slow)}, want: "pool duds [waiting]"},
		{name: "one story is no regression", faults: []fault{bySeed(500)}},
		{name: "two stories of a trial are none", faults: []fault{bySeed(500, 5000, 5000)}},
		{name: "three are", faults: []fault{bySeed(500, 200, 200, 200)}, want: "pool [waiting]"},
		{name: "gains outvote small losses", faults: []fault{bySeed(500, 200, 200, 200, 10)}},
		{name: "gains do not outvote disasters", faults: []fault{bySeed(500, 900, 900, 900, 10, 10, 10)}, want: "pool [waiting]"},
		{name: "a result that does not repeat", faults: []fault{onlyOnce}},
		{name: "an excuse", faults: []fault{with(duds, slow)}, excuse: "scaler,pool duds | waiting<=4", excused: true},
		// The margin allows 138 minutes, so 500 are a factor of 3.62.
		{name: "just within the bound", faults: []fault{with(duds, slow)}, excuse: "pool duds | waiting<=3.7", excused: true},
		{name: "just beyond the bound", faults: []fault{with(duds, slow)}, excuse: "pool duds | waiting<=3.6", want: "pool duds [waiting]"},
		{name: "a bound is for one measure", faults: []fault{with(duds, slow)}, excuse: "pool duds | waiting<=2 rentals<=9", want: "pool duds [waiting]"},
		{name: "another trait goes beyond the bound", faults: []fault{with(duds, slow), withBoth(duds, warm, outcome{waiting: 5000})},
			excuse: "pool duds | waiting<=4", want: "pool warm duds [waiting]"},
		{name: "an excuse for other traits", faults: []fault{with(duds, slow)}, excuse: "pool tiny duds | waiting<=4", want: "pool duds [waiting]"},
		{name: "an excuse for other measures", faults: []fault{with(duds, outcome{waiting: 500, killed: 1})},
			excuse: "pool duds | waiting<=4", want: "pool duds [killed]", excused: true},
		{name: "an excuse hides no other cause", faults: []fault{with(duds, slow), with(warm, slow)},
			excuse: "pool duds | waiting<=4", want: "pool warm [waiting]", excused: true},
	} {
		var excuses []*excuse
		if c.excuse != "" {
			e, err := parseExcuse("r | " + c.excuse + " | why")
			must(t, err)
			excuses = append(excuses, e)
		}
		s := newSearch(func(st story, r round) (before, after outcome) {
			after = maps.Clone(usual)
			for _, f := range c.faults {
				maps.Copy(after, f(st, r))
			}
			return usual, after
		}, excuses)
		s.checkStories([]story{{1, family{poolGroup, warm, spendingCap, duds}}})

		var found []string
		for _, r := range s.regressions {
			found = append(found, fmt.Sprint(r.family, " ", r.measures))
		}
		if got, excused := strings.Join(found, "; "), len(s.excused) > 0; got != c.want || excused != c.excused {
			t.Errorf("%s: got %q and excused %t, want %q and %t", c.name, got, excused, c.want, c.excused)
		}
	}
}

func TestSelfDrawsEveryTrait(t *testing.T) {
	var drawn family
	for seed := 1; seed <= 300; seed++ {
		s := drawStory(seed)
		parsed, err := parseStory(s.String())
		if must(t, err); parsed.seed != seed || !slices.Equal(parsed.family, s.family) {
			t.Errorf("%q is read as %q", s, parsed)
		}
		drawn = append(drawn, s.family...)
	}
	for _, c := range choices {
		if !isWithin(c.traits, drawn) {
			t.Errorf("the stories of make compat lack one of %v", c.traits)
		}
	}
}
