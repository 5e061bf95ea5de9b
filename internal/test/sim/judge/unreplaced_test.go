//go:build proof

// This file plays the stories of other tests with a Health.MaxUnreplaced in each group. The limit may delay repairs, but it
// must cause no offence, and every group still has to settle. The limit itself is measured in blackbox/core/unreplaced.

package judge

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

// withUnreplacedLimit draws the limit after the story, so that the story is the same as without it.
func withUnreplacedLimit(stories *rapid.Generator[story]) *rapid.Generator[story] {
	return rapid.Custom(func(t *rapid.T) story {
		s := stories.Draw(t, "story")
		s.groups = slices.Clone(s.groups)
		for i := range s.groups {
			s.groups[i].Health.MaxUnreplaced = oneOf(t, provisioning.Percent(10), 1, provisioning.Percent(50))
		}
		return s
	})
}

func TestProp_LimitOnUnreplacedMachines(t *testing.T) {
	for _, kind := range []struct {
		name     string
		stories  *rapid.Generator[story]
		short    int
		offences []offence
	}{
		{"fixed", groupStories, 15, groupOffences},
		{"pool", poolStories, 4, poolOffences},
		{"scaler", agentStories, 2, scalerOffences},
		{"programs", changeStories, 2, changeOffences},
	} {
		t.Run(kind.name, func(t *testing.T) {
			judge(t, withUnreplacedLimit(kind.stories), length{full: 200, short: kind.short}, kind.offences)
		})
	}
}
