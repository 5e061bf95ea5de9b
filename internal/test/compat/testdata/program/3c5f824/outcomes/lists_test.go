// This file reads the lists families.txt, trades.txt and open.txt.

package outcomes

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// An excuse lets some stories be worse in some measures than they are with one release.
type excuse struct {
	release string
	pattern pattern
	bounds  map[measure]factor // how much worse each of those measures may be
	reason  string
}

// A pattern matches the stories that have one trait of each of its words. For example, "pool,scaler warm deploys"
// matches every pool or scaler with warm machines and deploys, whatever other traits it has.
type pattern [][]trait

func (p pattern) matches(f family) bool {
	for _, word := range p {
		if !slices.ContainsFunc(word, f.has) {
			return false
		}
	}
	return true
}

// cause returns the last word. Without those traits, a story has to be as good as with the release.
func (p pattern) cause() []trait { return p[len(p)-1] }

func (p pattern) String() string {
	var words []string
	for _, word := range p {
		words = append(words, strings.ReplaceAll(family(word).String(), " ", ","))
	}
	return strings.Join(words, " ")
}

func (e *excuse) covers(f family, l loss) bool {
	return l.factor <= e.bounds[l.measure] && e.pattern.matches(f)
}

func parsePattern(text string) (p pattern, err error) {
	for i, word := range strings.Fields(text) {
		var traits []trait
		for name := range strings.SplitSeq(word, ",") {
			if err := checkTrait(trait(name), i); err != nil {
				return nil, err
			}
			traits = append(traits, trait(name))
		}
		p = append(p, traits)
	}
	if len(p) < 2 {
		return nil, errors.New("name a kind of group and at least the trait that causes the difference")
	}
	return p, nil
}

func parseExcuse(line string) (e *excuse, err error) {
	fields := strings.Split(line, "|")
	for i := range fields {
		fields[i] = strings.TrimSpace(fields[i])
	}
	if len(fields) != 4 || slices.Contains(fields, "") {
		return nil, errors.New("want RELEASE | TRAITS | MEASURES | REASON")
	}
	e = &excuse{release: fields[0], bounds: map[measure]factor{}, reason: fields[3]}
	if e.pattern, err = parsePattern(fields[1]); err != nil {
		return nil, err
	}
	for _, word := range strings.Fields(fields[2]) {
		bound, err := parseBound(word)
		if err != nil {
			return nil, err
		}
		e.bounds[bound.measure] = bound.factor
	}
	return e, nil
}

// parseBound parses a word such as "rentals<=2.5", which is the largest loss that a line excuses.
func parseBound(word string) (loss, error) {
	name, number, _ := strings.Cut(word, "<=")
	bound, err := strconv.ParseFloat(number, 64)
	isFactor := err == nil && bound > 1 && !math.IsInf(bound, 0)
	switch m := measure(name); {
	case m == killed || m == expired || m == refused:
		return loss{}, fmt.Errorf("nothing excuses %q", m)
	case !slices.Contains(allMeasures(), m):
		return loss{}, fmt.Errorf("unknown measure %q", m)
	case !isFactor:
		return loss{}, fmt.Errorf("%q needs a bound above 1, as in %s<=2.5", word, m)
	default:
		return loss{m, factor(bound)}, nil
	}
}

// parseList parses each line of a list, except for empty lines and comments.
func parseList[T any](text string, parse func(line string) (T, error)) (list []T, err error) {
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		item, err := parse(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		list = append(list, item)
	}
	return list, nil
}
