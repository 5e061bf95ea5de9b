// This file tests that a bad image halts its rollout as soon as before, even if its failures look like those of the provider.

package baseline

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func (s *site) isHalted() bool { return s.group().Halted > 0 }

// checkHalt deploys the new image, waits until its rollout halts, and compares the cost.
func (s *site) checkHalt(want cost) {
	s.t.Helper()
	before := s.rented()
	s.deployNewImage()
	took := within(s.t, 14*time.Hour, "the halt", s.isHalted)
	want.check(s.t, took, s.rented()-before)
}

func TestTheHaltOfABadImageIsFinalAndSparesTheOldMachines(t *testing.T) {
	for name, c := range map[string]struct {
		kind       provisioning.OperationKind
		outcome    fakebackend.Outcome
		isSpot     bool
		rollout    provisioning.Rollout
		mostRented int
	}{
		"it never joins":          {kind: provisioning.StartBootstrap, outcome: fakebackend.NoJoin(), mostRented: 3},
		"it never joins, on spot": {kind: provisioning.StartBootstrap, outcome: fakebackend.NoJoin(), isSpot: true, mostRented: 3},
		"it shuts down":           {kind: provisioning.LookupEndpoint, outcome: fakebackend.Lost(), mostRented: 3},
		// The limit leaves room to excuse six of these losses, which look like interruptions.
		"it shuts down, on spot":      {kind: provisioning.LookupEndpoint, outcome: fakebackend.Lost(), isSpot: true, mostRented: 9},
		"it does not exist":           {kind: provisioning.CreateLease, outcome: fakebackend.InvalidSpec()},
		"it lacks the user":           {kind: provisioning.StartBootstrap, outcome: fakebackend.Error(), mostRented: 3},
		"it lacks the user, no surge": {kind: provisioning.StartBootstrap, outcome: fakebackend.Error(), rollout: noSurge, mostRented: 4},
	} {
		t.Run(name, func(t *testing.T) {
			playSite(t, 3, func(t *testing.T, s *site) {
				s.spec().Shape.Interruptible, s.spec().Rollout = c.isSpot, c.rollout
				s.settle()
				old := s.cloud.Machines()
				s.inject(answer(c.kind, c.outcome, hasNewImage), lateAddresses)
				s.deployNewImage()
				within(t, 4*time.Hour, "the halt", s.isHalted) // The time limit of a boot doubles twice.
				time.Sleep(14 * time.Hour)

				require.True(t, s.isHalted())
				require.Zero(t, s.Status().RequeueAt, "nothing is tried again")
				require.LessOrEqual(t, s.rented()-3, c.mostRented)
				for _, m := range old[c.rollout.MaxUnavailable:] {
					require.Equal(t, 1, s.cloud.LiveKey(m.Key))
				}
			})
		})
	}
}

func TestABadImageHaltsAlthoughItsErrorsCouldBeTheProviders(t *testing.T) {
	const cleanUp = provisioning.BootstrapConvergenceObserved
	for name, c := range map[string]struct {
		kind        provisioning.OperationKind
		outcome     fakebackend.Outcome
		cancelLimit int
		want        cost
	}{
		"its sshd refuses connections":              {kind: provisioning.StartBootstrap, outcome: fakebackend.Refuse(), want: cost{212, 3}},
		"each look-up of its address fails":         {kind: provisioning.LookupEndpoint, outcome: fakebackend.Error(), want: cost{92, 3}},
		"the clean-up rejects it":                   {kind: cleanUp, outcome: fakebackend.Rejected(), want: cost{6.5, 4}},
		"the clean-up fails":                        {kind: cleanUp, outcome: fakebackend.Error(), want: cost{6.5, 4}},
		"the clean-up fails, without a CancelLimit": {kind: cleanUp, outcome: fakebackend.Error(), cancelLimit: -1, want: cost{6.5, 4}},
	} {
		t.Run(name, func(t *testing.T) {
			playSite(t, 3, func(t *testing.T, s *site) {
				s.spec().Rollout, s.config.Retry.CancelLimit = noSurge, c.cancelLimit
				s.settle()
				s.inject(answer(c.kind, c.outcome, hasNewImage), lateAddresses)
				s.checkHalt(c.want)
			})
		})
	}
}

func TestAnImageThatGetsNoAddressHaltsAlthoughSomeLookUpsFail(t *testing.T) {
	playSite(t, 3, func(t *testing.T, s *site) {
		s.settle()
		var lookUps atomic.Int32
		isThird := func(fakebackend.Call) bool { return lookUps.Add(1)%3 == 0 }
		s.inject(lateAddresses,
			answer(provisioning.LookupEndpoint, fakebackend.Error(), isThird),
			answer(provisioning.LookupEndpoint, fakebackend.NotReady(), hasNewImage))
		s.checkHalt(cost{92, 3})
	})
}

// Such a loss looks like an interruption, which the manual says does not count against an image. So the figures for the
// small group leave room to excuse six losses in a row. Release 029b608a needs half a minute and four machines.
func TestAnImageThatShutsItsSpotMachineDownHalts(t *testing.T) {
	for name, c := range map[string]struct {
		size    int
		rollout provisioning.Rollout
		want    cost
	}{
		"one at a time": {3, noSurge, cost{4, 9}},
		"50 at a time":  {200, provisioning.Rollout{Surge: 50}, cost{0.5, 50}},
	} {
		t.Run(name, func(t *testing.T) {
			playSite(t, c.size, func(t *testing.T, s *site) {
				s.spec().Rollout, s.spec().Shape.Interruptible = c.rollout, true
				s.settle()
				s.inject(answer(provisioning.LookupEndpoint, fakebackend.Lost(), hasNewImage), lateAddresses)
				s.checkHalt(c.want)
			})
		})
	}
}

// smokeTester refuses the new image in its clean-up, with a plain error. The session reports its end two seconds later.
type smokeTester struct {
	siteBackend
	sinks      *sync.Map
	endSession func(provisioning.BootstrapSink, provisioning.BootstrapSessionID)
}

func (b smokeTester) StartBootstrap(ctx context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	b.sinks.Store(req.Key, req.Sink)
	return b.siteBackend.StartBootstrap(ctx, req)
}

func (b smokeTester) BootstrapConvergenceObserved(ctx context.Context, req provisioning.BootstrapConvergenceObservedRequest) error {
	if req.Spec.Shape.Image != "v2" {
		return b.siteBackend.BootstrapConvergenceObserved(ctx, req)
	}
	sink, _ := b.sinks.Load(req.Key)
	time.AfterFunc(2*time.Second, func() { b.endSession(sink.(provisioning.BootstrapSink), req.Session) })
	return errors.New("the smoke test has failed")
}

func TestTheEndOfItsSessionDoesNotSaveAnImageThatFailsASmokeTest(t *testing.T) {
	for name, endSession := range map[string]func(provisioning.BootstrapSink, provisioning.BootstrapSessionID){
		"the session closes": provisioning.BootstrapSink.Closed,
		"the session converges": func(sink provisioning.BootstrapSink, id provisioning.BootstrapSessionID) {
			sink.Progress(id, provisioning.BootstrapStageConverged, 0, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			playSite(t, 3, func(t *testing.T, s *site) {
				s.config.Backend = smokeTester{s.config.Backend.(siteBackend), new(sync.Map), endSession}
				s.settle()
				s.checkHalt(cost{6.5, 3})
			})
		})
	}
}

// A user's own executor relies on this answer.
func TestAPlainErrorOfTheCleanUpIsClassifiedAsRejected(t *testing.T) {
	require.Equal(t, provisioning.ClassRejected, provisioning.BootstrapConvergenceObserved.Classify(errors.New("plain")))
}

func TestAGoodImageOutlastsTwoFailedBootstraps(t *testing.T) {
	playSite(t, 6, func(t *testing.T, s *site) {
		s.spec().Rollout.Surge = 3
		s.settle()
		s.inject(answer(provisioning.StartBootstrap, fakebackend.Error(), firstCalls(2)), lateAddresses)
		s.deployNewImage()
		within(t, 10*time.Minute, "the rollout", func() bool { return s.Status().Converged })
	})
}

func TestACleanUpIsRepeatedThroughAnOutageOfTenMinutes(t *testing.T) {
	playSite(t, 1, func(t *testing.T, s *site) {
		const outage = 12 * time.Minute // with the boot
		s.inject(answer(provisioning.BootstrapConvergenceObserved, fakebackend.Ambiguous(), during(outage)), lateAddresses)
		began := time.Now()
		s.settle()
		calls := s.cloud.CallTimes(slot(0), provisioning.BootstrapConvergenceObserved)
		require.GreaterOrEqual(t, calls[len(calls)-1].Sub(began), outage)
		require.Zero(t, s.destroyed())
	})
}
