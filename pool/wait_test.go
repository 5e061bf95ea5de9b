package pool_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	. "github.com/swactor/provisioning/pool"
)

func TestAJobLearnsWhyItWaits(t *testing.T) {
	verify.Slow(t)
	creates := func(outcome fakebackend.Outcome, alternatives ...p.Alternative) func(*world) {
		return func(w *world) {
			w.Group.Capacity.Alternatives = alternatives
			w.answerCreates(outcome)
			w.start()
		}
	}
	for name, c := range map[string]struct {
		trouble func(*world)
		after   time.Duration // from then on the reason must hold
		reason  WaitReason
		detail  string
	}{
		"sold out":            {creates(fakebackend.OutOfCapacity()), 0, WaitSoldOut, "out of capacity"},
		"sold out everywhere": {creates(fakebackend.OutOfCapacity(), spotOrOnDemand...), 0, WaitSoldOut, "out of capacity"},
		"quota":               {creates(fakebackend.Quota()), 0, WaitQuota, "quota reached"},
		"quota everywhere":    {creates(fakebackend.Quota(), spotOrOnDemand...), 0, WaitQuota, "quota reached"},
		"invalid spec":        {creates(fakebackend.InvalidSpec()), 0, WaitFailing, "invalid spec"},
		"refused":             {creates(fakebackend.Rejected()), 0, WaitProvider, "could not create the machine"},
		"refused everywhere":  {creates(fakebackend.Rejected(), spotOrOnDemand...), 0, WaitProvider, "could not create the machine"},
		"server errors":       {creates(fakebackend.Ambiguous()), 0, WaitProvider, "could not create the machine"},
		"throttled":           {creates(fakebackend.Throttled()), 7 * time.Minute, WaitProvider, "throttles"},
		"no boot":             {func(w *world) { w.start(); w.image("bad") }, 6 * time.Minute, WaitFailing, "did not finish"},
		"full":                {func(w *world) { w.start(); w.claims(2) }, 0, WaitMax, "the group's maximum is 2"},
		"paused":              {func(w *world) { require.NoError(w.t, w.start().Controller.Pause(w.t.Context())) }, 0, WaitPaused, "paused"},
		"capped": {func(w *world) {
			w.Group.Capacity.Alternatives, w.Config.Shape.MaxSpendPerHour = spotOrOnDemand, 1.5
			w.start()
			w.claims(1)
		}, 0, WaitCap, "the spending cap"},
		"halted, and the old image is gone": {func(w *world) {
			w.start()
			w.prove()
			w.breakBoots("v1", func(int) bool { return true })
			w.image("bad")
		}, 20 * time.Minute, WaitHalted, "did not finish"},
		"halted and full": {func(w *world) {
			s := w.start()
			long := w.claims(2)
			time.Sleep(time.Hour)
			w.image("bad")
			time.Sleep(time.Hour)
			require.NoError(w.t, s.Controller.Retire(s.Context, long[0].Key, "test"))
		}, 0, WaitHalted, "no stand-in"},
		"the store fails": {func(w *world) { w.start(); time.Sleep(time.Second); w.Store.Fail(errDown) }, time.Minute, WaitStore, "store"},
		"no group": {func(w *world) {
			require.NoError(w.t, w.start().Controller.Update(w.t.Context(), func(s *p.ClusterShape) { s.Groups = nil }))
		}, 0, WaitShape, "w"},
		"standby": {func(w *world) { w.start().Kill(); time.Sleep(time.Second) }, 0, WaitStandby, "no controller"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, Config{Max: 2}, func(t *testing.T, w *world) {
				c.trouble(w)
				jobs, gaveUp := w.Process().Pool, make(chan error, 1)
				go func() { _, err := jobs.Acquire(within(t, time.Hour), "a"); gaveUp <- err }()
				for waited := 17 * time.Second; waited < time.Hour; waited += 17 * time.Second {
					time.Sleep(17 * time.Second)
					s := jobs.Stats()
					require.Equal(t, "a", s.OldestJob)
					require.Equal(t, waited, s.QueueAge)
					if waited > c.after {
						require.Equal(t, c.reason, s.Reason, "after %v: %s", waited, s.Detail)
						require.Contains(t, s.Detail, c.detail)
					}
				}
				err := <-gaveUp
				require.ErrorIs(t, err, context.DeadlineExceeded)
				var why *WaitError
				require.ErrorAs(t, err, &why)
				assert.Equal(t, c.reason, why.Reason)
				assert.ErrorContains(t, err, "("+string(c.reason)+")")
				assert.ErrorContains(t, err, c.detail)
				assert.Empty(t, jobs.Stats().Reason, "no job waits")
			})
		})
	}
}

func TestTroubleThatIsOverIsNoReason(t *testing.T) {
	play(t, singleUse(5), func(t *testing.T, w *world) {
		w.Group.Capacity.Alternatives = spotOrOnDemand
		w.soldOut.Store(true)
		w.breakBoots("v1", func(boot int) bool { return boot == 1 })
		s := w.start()
		w.claims(1)
		require.GreaterOrEqual(t, w.saw(p.EventAttemptFailed), 2)
		w.enqueue(1)
		time.Sleep(time.Minute)
		assert.Equal(t, WaitBooting, s.Pool.Stats().Reason)
	})
}

// Machines boot all the time, but the queue is long because there are only two.
func TestABusyPoolNamesItsLimit(t *testing.T) {
	play(t, singleUse(2), func(t *testing.T, w *world) {
		s := w.start()
		go w.stream(20, 0, task{patience: 10 * time.Minute, takes: time.Minute})
		for range 30 {
			time.Sleep(17 * time.Second)
			assert.Equal(t, WaitMax, s.Pool.Stats().Reason)
		}
		time.Sleep(time.Hour)
	})
}

func TestAWaitErrorWrapsTheErrorAndTheCauseOfItsContext(t *testing.T) {
	story(t, Config{Max: 1}, func(t *testing.T, _ *world, s *process) {
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, assert.AnError)
		defer cancel()
		_, err := s.Pool.Acquire(ctx, "a")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, assert.AnError)
	})
}
