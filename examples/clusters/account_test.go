// This file runs 200 clusters on one account with a rate limit or a quota, in virtual time.

package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// limitedAccount is a provider that takes five calls a second, in bursts of up to ten. It refuses the
// others without saying when to come back. A list counts as one call.
type limitedAccount struct {
	fakebackend.Lister

	mu             sync.Mutex
	tokens         float64
	filledAt       time.Time
	calls, refused int
}

func newLimitedAccount(t *testing.T) *limitedAccount {
	a := &limitedAccount{}
	a.Backend = fakebackend.New(fakebackend.Config{JoinAfter: 90 * time.Second, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		if !a.allow() {
			return fakebackend.Throttled()
		}
		return c.Outcome
	}})
	go a.Run(t.Context())
	return a
}

func (a *limitedAccount) allow() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.tokens, a.filledAt = min(10, a.tokens+5*time.Since(a.filledAt).Seconds()), time.Now()
	a.calls++
	if a.tokens < 1 {
		a.refused++
		return false
	}
	a.tokens--
	return true
}

func (a *limitedAccount) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	if a.allow() {
		return a.Lister.ListMachines(ctx, run)
	}
	return func(yield func(provisioning.Machine, error) bool) {
		yield(provisioning.Machine{}, provisioning.Throttled(errors.New("too many calls")))
	}
}

func (a *limitedAccount) refusedShare(t *testing.T) float64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	t.Logf("%d of %d calls were refused", a.refused, a.calls)
	return float64(a.refused) / float64(a.calls)
}

// order asks for n clusters of five at once, and returns how many were admitted.
func order(t *testing.T, s *Service, n int) (admitted int) {
	for i := range n {
		if accepted(t, s.Put(t.Context(), fmt.Sprint("customer-", i), 5)) {
			admitted++
		}
	}
	return admitted
}

func complete(s *Service) (n int) {
	for _, c := range s.List() {
		if c.Ready == c.Size {
			n++
		}
	}
	return n
}

// await waits for up to an hour, and returns how long it took.
func await(t *testing.T, done func() bool) time.Duration {
	t.Helper()
	began := time.Now()
	for !done() {
		require.Less(t, time.Since(began), time.Hour)
		time.Sleep(10 * time.Second)
	}
	return time.Since(began)
}

func TestASharedLimiterKeepsTheAccountsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		account := newLimitedAccount(t)
		s := open(t, Config{Backend: account, Limiter: newLimiter(4), Quota: 1000, Stores: &memoryStores{}, Logger: quiet})
		require.Equal(t, 200, order(t, s, 200))
		t.Log("complete after", await(t, func() bool { return complete(s) == 200 }))
		require.Less(t, account.refusedShare(t), 0.05)
		require.Equal(t, 200, account.Created("node-0"))
		require.Equal(t, 1000, account.LiveTotal())
	})
}

// This is the control of the test above: a tenth of its clusters is already too much for the account.
func TestWithoutALimiterTheAccountRefusesCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		account := newLimitedAccount(t)
		s := open(t, Config{Backend: account, Quota: 1000, Stores: &memoryStores{}, Logger: quiet})
		require.Equal(t, 20, order(t, s, 20))
		await(t, func() bool { return complete(s) == 20 })
		require.Greater(t, account.refusedShare(t), 0.25)
	})
}

func TestUnderAQuotaClustersAreCompleteAndRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const quota = 600
		var provider *fakebackend.Backend
		provider = fakebackend.New(fakebackend.Config{JoinAfter: 90 * time.Second, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.CreateLease && provider.LiveTotal() >= quota {
				return fakebackend.Quota()
			}
			return c.Outcome
		}})
		go provider.Run(t.Context())
		s := open(t, Config{Backend: fakebackend.Lister{Backend: provider}, Limiter: newLimiter(10), Quota: quota, Spare: 20,
			Stores: &memoryStores{}, Logger: quiet})
		admitted := order(t, s, 200)
		t.Log(admitted, "clusters were admitted")
		require.GreaterOrEqual(t, admitted, 110)
		await(t, func() bool { return complete(s) == admitted })
		require.Equal(t, 5*admitted, provider.LiveTotal(), "no machine is billed for an incomplete cluster")

		// A machine vanishes, and its successor is slow to come. Meanwhile another customer keeps asking.
		lost := provider.Machines()[0].Key
		slot := fakebackend.InRun(lost.Run, lost.Node)
		provider.Script(slot, provisioning.CreateLease, fakebackend.Repeat(6, fakebackend.OutOfCapacity())...)
		require.Equal(t, 1, provider.Remove(slot))
		t.Log("repaired after", await(t, func() bool {
			require.ErrorIs(t, s.Put(t.Context(), "latecomer", 1), ErrNoRoom)
			return provider.Live(slot) == 1 && complete(s) == admitted
		}))
		require.Equal(t, admitted+1, provider.Created(lost.Node))
	})
}
