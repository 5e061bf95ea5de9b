// This file tests when a wait is reported, and how much of an output a concern quotes.

package members

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/core"
)

// One new member waits for eight minutes, and the next for five. The two waits overlap.
func TestShortWaitsOfSeveralMembersAreNotReported(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		waitsOf := func() string {
			texts, _ := w.concerns("q")
			return strings.Join(texts, "\n")
		}
		w.in("q-1").FailsChange = true
		w.setCount("q", 4)
		w.pass(7 * minute)
		require.Contains(w.t, waitsOf(), "q-3 cannot start")
		w.setCount("q", 5)
		w.pass(minute)
		w.catchUp, w.in("q-1").FailsChange = 4*minute, false
		w.pass(3*minute + 30*second)
		require.NotContains(w.t, waitsOf(), "q-3 cannot start")
		require.Contains(w.t, waitsOf(), "q-4 cannot start")
		assert.Empty(w.t, w.told)
	}, quorumOf(3))
}

func TestABriefConcernQuotesOnlyTheEndOfALongOutput(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		long := strings.Repeat(`{"level":"warn","msg":"retrying"}`, 8) + " Error: context deadline exceeded"
		talkative, terse := w.in("q-0"), w.in("q-1")
		w.set(func() { talkative.hung, talkative.Output, terse.hung, terse.Output = true, long, true, "refused" })
		w.pass(20 * second)
		briefs := w.c.Tenant("q").(core.Members).Outline(w.c).Briefs
		assert.Len(w.t, briefs, 1)
		assert.Contains(w.t, briefs["q-0"], "q-0 reports, but fails its health check (…Error: context deadline exceeded). It ")
		texts, _ := w.concerns("q")
		assert.Contains(w.t, texts[0], long)
	}, quorumOf(5))
}
