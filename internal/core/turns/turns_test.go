package turns

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// hall has waiters whose parties are letters.
type hall struct {
	lines[rune]
	now     time.Time
	parties map[*waiter]rune
}

func newHall() *hall { return &hall{parties: make(map[*waiter]rune)} }

// add returns the function that removes the last of the waiters.
func (h *hall) add(class Class, parties string) (giveUp func()) {
	for _, party := range parties {
		w := &waiter{since: h.now}
		h.parties[w], giveUp = party, h.of[class].add(party, w)
	}
	return giveUp
}

func (h *hall) serve(turns int) (order string) {
	for range turns {
		if w := h.take(h.now, 0); w != nil {
			order += string(h.parties[w])
		}
	}
	return order
}

func TestPartiesTakeTurns(t *testing.T) {
	h := newHall()
	h.add(Work, "aaaabbc")
	require.Equal(t, "abcabaa", h.serve(9))
	require.Empty(t, h.of[Work].places)
}

func TestWorkGoesFirstAndTheRestKeepsAShare(t *testing.T) {
	h := newHall()
	const turns = 1000
	for class := range classes {
		h.add(class, strings.Repeat("a", turns))
	}
	h.serve(turns)
	for class, want := range [classes]int{Work: 660, Poll: 125, List: 200, Check: 15} {
		require.InEpsilon(t, want, turns-h.of[class].places['a'].waiters.Len(), 0.1, "class %d", class)
	}
}

func TestPollsDoNotWaitBehindTheWorkOfOthers(t *testing.T) {
	h := newHall()
	h.add(Work, "aaaaa")
	h.add(Poll, "bbb")
	require.Equal(t, "abababaa", h.serve(8))
}

func TestAPartyThatGivesUpKeepsItsPlaceForATime(t *testing.T) {
	for absence, want := range map[time.Duration]string{keepPlaceTime: "ac", keepPlaceTime + 1: "ca"} {
		h := newHall()
		h.add(Check, "a")()
		h.add(Check, "bc")
		h.now = h.now.Add(absence)
		require.Equal(t, "b", h.serve(1))
		h.add(Check, "a")
		require.Equal(t, want, h.serve(2))
	}
}

func TestACallLeavesTheQueueAtHalfItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open, served := make(chan struct{}), make(chan error)
		q := New[string](func(context.Context) error { <-open; return nil })
		for range maxAsking + 1 {
			go func() { served <- q.Wait(t.Context(), Call[string]{}) }()
		}
		synctest.Wait()
		began := time.Now()
		require.ErrorIs(t, q.Wait(t.Context(), Call[string]{EndsAt: began.Add(time.Hour), IsRepeated: true}), ErrBusy)
		require.Equal(t, 30*time.Minute, time.Since(began))
		close(open)
		for range maxAsking + 1 {
			require.NoError(t, <-served, "a call without an end stays")
		}
	})
}

func TestACallThatNobodyRepeatsStaysUntilItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New[string](func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		for range maxAsking {
			go func() { _ = q.Wait(t.Context(), Call[string]{}) }() // they fill the limiter until the test ends
		}
		synctest.Wait()
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := q.Wait(ctx, Call[string]{EndsAt: began.Add(time.Hour)})
		require.Equal(t, time.Hour, time.Since(began))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, ErrBusy)
	})
}
