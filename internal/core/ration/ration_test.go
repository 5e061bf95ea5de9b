package ration

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// spendAll uses up the credit, and returns how many look-ups it has paid for.
func spendAll(credit *Credit) (lookups int) {
	for ; credit.Available(); lookups++ {
		credit.Spend()
	}
	return lookups
}

func TestANewRegionHasCreditFor200Lookups(t *testing.T) {
	var credit Credit
	require.Equal(t, 200, spendAll(&credit))
}

func TestEachFindPaysForTwoLookups(t *testing.T) {
	var credit Credit
	spendAll(&credit)
	for range 3 {
		credit.Earn(1000)
	}
	require.Equal(t, 6, spendAll(&credit))
}

func TestCreditIsLimitedByTheQueue(t *testing.T) {
	for queued, want := range map[int]int{0: 200, 50: 250, 5000: 2200} {
		var credit Credit
		for range 1000 {
			credit.Earn(queued)
		}
		require.Equal(t, want, spendAll(&credit), "%d queued", queued)
	}
}

func TestCreditShrinksWithTheQueue(t *testing.T) {
	var credit Credit
	for range 1000 {
		credit.Earn(5000)
	}
	credit.Earn(0)
	require.Equal(t, 200, spendAll(&credit))
}

func TestALongQueueHasAFasterSchedule(t *testing.T) {
	const now = time.Hour
	for queued, gap := range map[int]time.Duration{
		0:    200 * time.Millisecond,
		600:  200 * time.Millisecond,
		1200: 100 * time.Millisecond,
		6000: 20 * time.Millisecond,
	} {
		require.Equal(t, now+gap, NextDue(now, now, 2*time.Second, queued), "%d queued", queued)
	}
}

func TestALateCallerCatchesUpOnOneIntervalAtMost(t *testing.T) {
	const now = time.Hour
	for late, want := range map[time.Duration]int{0: 1, time.Second: 6, 2 * time.Second: 11, time.Minute: 11} {
		lookups := 0
		for due := now - late; due <= now; lookups++ {
			due = NextDue(due, now, 2*time.Second, 100)
		}
		require.Equal(t, want, lookups, "%v late", late)
	}
}

func TestTheScheduleDoesNotOverflow(t *testing.T) {
	const almostLast = int64(math.MaxInt64 - 1)
	require.Equal(t, int64(math.MaxInt64), NextDue(almostLast, almostLast, time.Second, 0))
}
