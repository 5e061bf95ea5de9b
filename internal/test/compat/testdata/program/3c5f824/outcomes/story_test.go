// This file draws stories, and reads and prints their names.

package outcomes

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A family is a list of traits that begins with a kind of group, such as "pool slow-create".
type family []trait

// A story is a member of a family, such as "2 pool slow-create". Its seed draws the numbers that the traits
// leave open. Each number has a stream of its own, so leaving a trait out changes nothing else.
type story struct {
	seed int
	family
}

func drawStory(seed int) story {
	s := story{seed: seed}
	for _, c := range choices {
		if s.random("takes", c.name) < c.chance {
			s.family = append(s.family, c.traits[between(s, 0, len(c.traits)-1, "which", c.name)])
		}
	}
	return s
}

func parseFamily(text string) (f family, err error) {
	for i, word := range strings.Fields(text) {
		t := trait(word)
		if err := checkTrait(t, i); err != nil {
			return nil, err
		}
		f = append(f, t)
	}
	if f == nil {
		return nil, fmt.Errorf("a family needs a kind of group, one of %v", kinds)
	}
	return f, nil
}

// checkTrait returns an error unless a family may have t at that index.
func checkTrait(t trait, index int) error {
	if !t.exists() {
		return fmt.Errorf("unknown trait %q", t)
	}
	if slices.Contains(kinds, t) != (index == 0) {
		return fmt.Errorf("%q is out of place: the first trait, and no other, is one of %v", t, kinds)
	}
	return nil
}

func parseStory(text string) (s story, err error) {
	seed, traits, _ := strings.Cut(text, " ")
	if s.seed, err = strconv.Atoi(seed); err != nil {
		return s, fmt.Errorf("a story begins with its seed: %w", err)
	}
	s.family, err = parseFamily(traits)
	return s, err
}

func (f family) String() string   { return strings.Trim(fmt.Sprint([]trait(f)), "[]") }
func (f family) has(t trait) bool { return slices.Contains(f, t) }

func (s story) String() string { return fmt.Sprint(s.seed, " ", s.family) }

func (s story) without(traits ...trait) story {
	return story{s.seed, slices.DeleteFunc(slices.Clone(s.family), family(traits).has)}
}

// random returns a number in [0, 1) that depends only on the seed and the name of the stream.
func (s story) random(stream ...any) float64 {
	h := fnv.New64a()
	fmt.Fprintln(h, stream...)
	return float64(rand.NewPCG(h.Sum64(), uint64(s.seed)).Uint64()>>11) / (1 << 53)
}

// between draws a number from low to high, both included.
func between[T int | time.Duration](s story, low, high T, stream ...any) T {
	return low + T(s.random(stream...)*float64(high-low+1))
}

// drawIf draws a number from low to high if the story has the trait, and returns otherwise if not.
func drawIf[T int | time.Duration](s story, t trait, low, high, otherwise T) T {
	if s.has(t) {
		return between(s, low, high, t)
	}
	return otherwise
}
