package phonehome

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

// switchboard is a provider that notes its calls.
type switchboard struct {
	addressless
	mu       sync.Mutex
	offs     int
	ons      int
	startErr error
}

func (*switchboard) ValidateSwitch(group p.NodeGroupSpec) []p.ShapeFault {
	if group.Shape.Interruptible {
		return []p.ShapeFault{{Field: "shape.interruptible", Problem: "cannot be stopped"}}
	}
	return nil
}

func (s *switchboard) SwitchOff(context.Context, p.FollowRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.offs++
	return nil
}

func (s *switchboard) SwitchOn(context.Context, p.FollowRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ons++
	return s.startErr
}

// doomsayer is a Notifier that takes a second, and says that every machine ends now. Only a stop's
// own question about its machine finds no end.
type doomsayer struct {
	*switchboard
	asked [][]p.ProviderLeaseID // in each call
}

func (s *doomsayer) LeaseEnds(_ context.Context, attempts []Attempt) (map[p.ProviderLeaseID]time.Time, error) {
	if len(attempts) == 1 && attempts[0].Lease == switchRequest.Lease {
		return nil, nil
	}
	ends := make(map[p.ProviderLeaseID]time.Time)
	var leases []p.ProviderLeaseID
	for _, a := range attempts {
		ends[a.Lease], leases = time.Now(), append(leases, a.Lease)
	}
	time.Sleep(time.Second)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = append(s.asked, leases)
	return ends, nil
}

// switched is a process that stops and starts the machine of key. It needs a synctest bubble.
type switched struct {
	followed
	t        *testing.T
	provider *switchboard
}

var switchRequest = p.FollowRequest{Key: key, Lease: "lease", Swactor: "a"}

// newSwitched returns a process that has not called Follow yet.
func newSwitched(t *testing.T) *switched {
	s := &switched{t: t, provider: &switchboard{}}
	var err error
	s.Backend, err = New(s.provider, config)
	require.NoError(t, err)
	return s
}

func (s *switched) follow() *switched {
	req := switchRequest
	req.Sink.Deliver = func(o p.Observation) { s.told = append(s.told, o.Kind) }
	require.NoError(s.t, s.Follow(s.t.Context(), req))
	return s
}

func (s *switched) stop() error  { return s.StopMachine(s.t.Context(), switchRequest) }
func (s *switched) check() error { return s.CheckNode(s.t.Context(), p.CheckNodeRequest{Key: key}) }

// stopIn takes the machine through a stop that ends the given boot.
func (s *switched) stopIn(boot int) {
	s.t.Helper()
	isReady, offs := fmt.Sprint("ready&boot=", boot), s.provider.offs
	require.ErrorIs(s.t, s.stop(), p.ErrStillWorking)
	for range 2 { // the first answer is lost
		require.Regexp(s.t, `(?s)^arm\n.*\n# end of the next boot$`, s.report(isReady))
	}
	require.ErrorIs(s.t, s.stop(), p.ErrStillWorking)
	require.Equal(s.t, offs, s.provider.offs, "it is not armed yet")
	require.Equal(s.t, "run", s.report(isReady+"&arm=done"))
	require.Equal(s.t, "run", s.report(isReady), "a late report does not disarm it")
	require.NoError(s.t, s.stop())
	require.Equal(s.t, offs+1, s.provider.offs)
}

// start calls StartMachine in the background.
func (s *switched) start() <-chan error {
	result := make(chan error, 1)
	go func() { result <- s.StartMachine(s.t.Context(), switchRequest) }()
	synctest.Wait()
	return result
}

// confirm reports a ready agent, and repeats the word of the answer.
func (s *switched) confirm(boot int) (report string) {
	s.t.Helper()
	report = fmt.Sprint("ready&boot=", boot)
	word, asked := strings.CutPrefix(s.report(report), "confirm ")
	require.True(s.t, asked)
	report += "&confirm=" + word
	require.Equal(s.t, "run", s.report(report))
	return report
}

func requireOpen(t *testing.T, result <-chan error) {
	t.Helper()
	synctest.Wait()
	require.Empty(t, result)
}

func TestAMachineIsStoppedAndStartedSeveralTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwitched(t).follow()
		for boot := 1; boot <= 3; boot++ {
			s.stopIn(boot)
			time.Sleep(time.Hour)
			require.ErrorIs(t, s.check(), p.ErrNotStarted)

			result := s.start()
			require.Equal(t, boot, s.provider.ons)
			require.Equal(t, "run", s.report(fmt.Sprint("ready&boot=", boot)))
			require.Equal(t, "run", s.report(fmt.Sprint("starting&boot=", boot+1)))
			require.Equal(t, "wait", s.report(fmt.Sprint("ready&boot=", boot)))
			requireOpen(t, result)
			s.confirm(boot + 1)
			require.NoError(t, <-result)
			require.Equal(t, "wait", s.report(fmt.Sprint("ready&arm=done&boot=", boot)))
			require.NoError(t, <-s.start(), "a repeated start")
			require.NoError(t, s.check())
		}
		require.Empty(t, s.told)

		time.Sleep(30 * time.Second)
		require.Equal(t, errSilent, s.check())
		s.report("ended&status=1&boot=4")
		require.Equal(t, []p.ObservationKind{p.NodeAlive, p.NodeLost}, s.told)
	})
}

func TestANewProcessStartsAMachineInAnyOrderWithFollow(t *testing.T) {
	for followsAt := range 4 {
		synctest.Test(t, func(t *testing.T) {
			earlier := newSwitched(t).follow()
			earlier.stopIn(1)
			result := earlier.start()
			late := earlier.confirm(2)
			require.NoError(t, <-result)
			earlier.stopIn(2)

			s := newSwitched(t)
			for i, step := range []func(){
				func() { result = s.start() },
				func() { s.report(late); s.report(late); requireOpen(t, result) },
				func() { require.Equal(t, "run", s.report("starting&boot=3")); requireOpen(t, result) },
				func() { s.confirm(3); require.NoError(t, <-result) },
			} {
				if i == followsAt {
					s.follow()
				}
				step()
			}
			require.NoError(t, s.check())
			require.Empty(t, s.told)
		})
	}
}

func TestANewProcessFinishesAStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwitched(t).follow()
		require.Equal(t, "run", s.report("ready&boot=2&confirm=EARLIER"))
		result := s.start()
		_, order := send(s, request(config.Credential(key), "agent=b&state=ready&boot=3"))
		require.Equal(t, "wait", order, "the first agent still wins")
		s.confirm(2)
		require.NoError(t, <-result)
	})
}

func TestARefusedOrSlowStartCanBeRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwitched(t).follow()
		s.stopIn(1)
		s.provider.startErr = p.Rejected(p.ErrCapacity)
		require.ErrorIs(t, <-s.start(), p.ErrCapacity)
		time.Sleep(time.Hour)
		require.ErrorIs(t, s.check(), p.ErrNotStarted)

		s.provider.startErr = nil
		for _, why := range []string{"has not reported from a new boot", "waits for cloud-init"} {
			err := <-s.start()
			require.ErrorIs(t, err, p.ErrStillWorking)
			require.ErrorContains(t, err, why)
			s.report("starting&waits=cloud-init&boot=2")
		}
		s.confirm(2) // between two calls
		require.NoError(t, <-s.start())
		require.Equal(t, 3, s.provider.ons)
		require.Empty(t, s.told)
	})
}

func TestAStopIsRefusedWithItsReason(t *testing.T) {
	for report, want := range map[string]string{
		"ready":                          "the script of an earlier release",
		"ready&boot=1&arm=no-cloud-init": "no cloud-init",
		"ready&boot=1&arm=cannot-write":  "is its disk full?",
		"ready&boot=1&arm=<b>":           "a reason that this release does not know",
		"draining&boot=1":                "drains or has exited",
		"ended&boot=1&status=3":          "exited with status 3",
	} {
		s := newSwitched(t).follow()
		require.ErrorIs(t, s.stop(), p.ErrStillWorking)
		require.Equal(t, "run", s.report(report))
		err := s.stop()
		require.ErrorIs(t, err, p.ErrRejected)
		require.ErrorContains(t, err, want)
		require.Zero(t, s.provider.offs)
		require.Equal(t, "run", s.report(report))
		require.NoError(t, s.check())
	}
}

func TestAMachineThatRebootsWhileItIsArmedIsNotStopped(t *testing.T) {
	s := newSwitched(t).follow()
	s.stopIn(1)
	require.Equal(t, "run", s.report("ready&boot=2"))
	require.ErrorContains(t, s.stop(), "has booted again")
}

func TestADrainEndsAStopAndAStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwitched(t).follow()
		s.stopIn(1)
		result, drained := s.start(), make(chan error)
		go func() { drained <- s.DrainNode(t.Context(), p.DrainNodeRequest{Key: key}) }()
		synctest.Wait()
		require.ErrorIs(t, s.stop(), p.ErrRejected)
		require.Equal(t, "drain", s.report("starting&boot=2"))
		require.ErrorIs(t, <-result, p.ErrRejected)
		s.report("ended&boot=2")
		require.NoError(t, <-drained)
		require.ErrorContains(t, <-s.start(), "told to drain")
		require.Equal(t, 1, s.provider.ons)
		require.Empty(t, s.told)
	})
}

// The caller gives the machine up. A loss would also count as a failure of its group.
func TestAnAgentThatExitsInAStartOnlyFailsThatStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwitched(t).follow()
		s.stopIn(1)
		result := s.start()
		s.report("ended&status=127&boot=2")
		err := <-result
		require.ErrorIs(t, err, p.ErrRejected)
		require.ErrorContains(t, err, "status 127")
		require.NoError(t, s.DrainNode(t.Context(), p.DrainNodeRequest{Key: key}))
		require.Empty(t, s.told)
	})
}

func TestOnlyASwitcherCanStop(t *testing.T) {
	f := follow(t, config)
	require.Len(t, f.ValidateStop(p.NodeGroupSpec{}), 1)
	require.ErrorIs(t, f.StopMachine(t.Context(), switchRequest), p.ErrRejected)
	require.ErrorIs(t, f.StartMachine(t.Context(), switchRequest), p.ErrRejected)

	s := newSwitched(t)
	require.Empty(t, s.ValidateStop(p.NodeGroupSpec{}))
	require.Len(t, s.ValidateStop(p.NodeGroupSpec{Shape: p.NodeShape{Interruptible: true}}), 1)
}

func TestNoNoticeEndsAStoppedMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwitched(t)
		notifier := &doomsayer{switchboard: s.provider}
		s.Backend.provider = notifier
		s.follow()
		spot := p.FollowRequest{Key: p.ExternalKey{Run: "r", Node: "w-1", Attempt: 1}, Lease: "spot", Spec: p.LogicalNodeSpec{Shape: p.NodeShape{Interruptible: true}}}
		require.NoError(t, s.Follow(t.Context(), spot))
		poll := func() {
			send(s, request(config.Credential(spot.Key), "agent=s&state=ready"))
			time.Sleep(noticeInterval)
		}
		poll() // an earlier process may have stopped it
		s.report("ready&boot=1")
		time.Sleep(noticeInterval)
		s.stopIn(1) // during a call
		time.Sleep(noticeInterval)
		poll()
		require.Equal(t, [][]p.ProviderLeaseID{{"spot"}, {"spot"}, {"lease", "spot"}, {"spot"}}, notifier.asked)
		require.Empty(t, s.told)

		result := s.start()
		s.confirm(2)
		require.NoError(t, <-result)
		time.Sleep(noticeInterval)
		poll()
		s.mu.Lock()
		defer s.mu.Unlock()
		require.Equal(t, []p.ObservationKind{p.LeaseEnds}, s.told)
	})
}

// lifetime is a Notifier that gives each machine a day, unless it fails.
type lifetime struct {
	*switchboard
	err error
}

func (l *lifetime) LeaseEnds(_ context.Context, attempts []Attempt) (map[p.ProviderLeaseID]time.Time, error) {
	if l.err != nil {
		return nil, l.err
	}
	return map[p.ProviderLeaseID]time.Time{attempts[0].Lease: time.Now().Add(24 * time.Hour)}, nil
}

// Otherwise the machine could be started after its end, and the first poll would destroy it under its job.
func TestAMachineIsStoppedOnlyOnceItsEndIsKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwitched(t)
		notifier := &lifetime{s.provider, p.Rejected(errors.New("the read fails"))}
		s.Backend.provider = notifier
		s.follow()
		s.report("ready&boot=1")
		err := s.stop()
		require.ErrorContains(t, err, "the read fails")
		require.ErrorIs(t, err, p.ErrNotStarted)
		require.NotErrorIs(t, err, p.ErrRejected)
		require.Equal(t, "run", s.report("ready&boot=1"), "it is not armed")
		synctest.Wait()

		notifier.err = nil
		s.stopIn(1)
		require.Equal(t, []p.ObservationKind{p.LeaseEnds}, s.told)
	})
}

// A create must send the same script as one that an earlier release has sent (B2). The digest is that
// of 8c8cad2, so every test of the script is also one of that release's loader with today's loop.
func TestTheScriptOfTheUserDataStaysTheSame(t *testing.T) {
	script := config.Script(p.CreateLeaseRequest{Key: key, Spec: p.LogicalNodeSpec{Boot: p.BootSpec{
		StartSwactorCommand: "agent", Args: []string{"it's"}, Env: map[string]string{"HTTPS_PROXY": "p", "A": "b"}}}})
	require.Equal(t, "c1b6874638e6de30596d6ea9f018d0bace2b8e60ad55ed067f1960f50d0b0b0b", fmt.Sprintf("%x", sha256.Sum256([]byte(script))))
}
