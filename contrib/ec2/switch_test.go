package ec2provisioning

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// switchCall is SwitchOff or SwitchOn.
type switchCall func(context.Context, provisioning.FollowRequest) error

// await repeats a call each second while it is not over or is throttled, for up to ten minutes.
func await(t *testing.T, call switchCall, req provisioning.FollowRequest) (err error) {
	for range 600 {
		if err = call(t.Context(), req); !errors.Is(err, provisioning.ErrStillWorking) && !errors.Is(err, provisioning.ErrThrottled) {
			break
		}
		time.Sleep(time.Second)
	}
	return err
}

// newSwitchServer returns a server whose times for a stop and a start are assumed.
func newSwitchServer() *ec2test.Server {
	s := ec2test.New()
	s.StopTime, s.StartTime = 30*time.Second, 5*time.Second
	return s
}

// rentRunning rents a machine that runs.
func rentRunning(t *testing.T, s *ec2test.Server, p *Provider) provisioning.FollowRequest {
	create := providertest.Request(group.Shape)
	create.Key.Attempt += provisioning.NodeAttemptID(s.Calls("RunInstances"))
	made, err := p.CreateLease(t.Context(), create)
	require.NoError(t, err)
	req := provisioning.FollowRequest{Key: create.Key, Spec: create.Spec, Lease: made.Lease}
	for req.Endpoint.Host == "" {
		time.Sleep(time.Second)
		req.Endpoint.Host = hostOf(t, p, req)
	}
	return req
}

// rentStopped returns a server with one machine, which has stopped.
func rentStopped(t *testing.T, config Config) (*ec2test.Server, *Provider, provisioning.FollowRequest) {
	s := newSwitchServer()
	p := wired(t, s, config)
	req := rentRunning(t, s, p)
	require.NoError(t, await(t, p.SwitchOff, req))
	return s, p, req
}

func hostOf(t *testing.T, p *Provider, req provisioning.FollowRequest) string {
	found, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key, Lease: req.Lease})
	require.NoError(t, err)
	if found.Endpoint == nil {
		return ""
	}
	return found.Endpoint.Host
}

func listedDead(t *testing.T, p *Provider, req provisioning.FollowRequest) bool {
	for m, err := range p.ListMachines(t.Context(), req.Key.Run) {
		if require.NoError(t, err); m.Lease == req.Lease {
			return m.Dead
		}
	}
	require.Fail(t, "the machine is not listed")
	return false
}

func TestValidateSwitch(t *testing.T) {
	p, spot := wired(t, ec2test.New(), Config{Lifetime: time.Hour, FixedLifetime: true}), group
	require.Empty(t, p.ValidateSwitch(group))
	spot.Shape.Interruptible = true
	faults := p.ValidateSwitch(spot)
	require.Len(t, faults, 1)
	require.Equal(t, "shape.interruptible", faults[0].Field)
}

func TestStopAndStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p, req := rentStopped(t, Config{})
		require.Equal(t, "stopped", s.Billed()[0].State)
		require.True(t, listedDead(t, p, req))

		require.NoError(t, await(t, p.SwitchOn, req))
		require.Equal(t, "running", s.Billed()[0].State)
		require.NotContains(t, []string{"", req.Endpoint.Host}, hostOf(t, p, req))
		require.Equal(t, []int{1, 1}, []int{s.Calls("StopInstances"), s.Calls("StartInstances")})
		require.NoError(t, p.SwitchOn(t.Context(), req), "a start may be repeated")

		require.ErrorIs(t, p.SwitchOff(t.Context(), req), provisioning.ErrStillWorking)
		require.True(t, listedDead(t, p, req))
		require.NoError(t, await(t, p.SwitchOn, req), "the start waits for the end of the stop")

		require.ErrorIs(t, p.SwitchOff(t.Context(), req), provisioning.ErrStillWorking)
		require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Lease: req.Lease}))
		require.ErrorIs(t, await(t, p.SwitchOff, req), provisioning.ErrLeaseLost)
		require.ErrorIs(t, p.SwitchOn(t.Context(), req), provisioning.ErrLeaseLost)
		require.Empty(t, s.Billed())
	})
}

func TestRefusedSwitch(t *testing.T) {
	for _, c := range []struct {
		action powerAction
		code   string
		class  provisioning.FailureClass
		cause  error
	}{
		{actionStop, "RequestLimitExceeded", provisioning.ClassNotStarted, provisioning.ErrThrottled},
		{actionStop, "RequestExpired", provisioning.ClassNotStarted, nil},
		{actionStop, "UnauthorizedOperation", provisioning.ClassRejected, nil},
		{actionStop, "UnsupportedOperation", provisioning.ClassRejected, nil},
		{actionStop, "InternalError", provisioning.ClassAmbiguous, nil},
		{actionStop, "InvalidInstanceID.NotFound", provisioning.ClassLeaseLost, nil},
		{actionStart, "RequestLimitExceeded", provisioning.ClassNotStarted, provisioning.ErrThrottled},
		{actionStart, "InsufficientInstanceCapacity", provisioning.ClassRejected, provisioning.ErrCapacity},
		{actionStart, "VcpuLimitExceeded", provisioning.ClassRejected, provisioning.ErrQuota},
		{actionStart, "UnauthorizedOperation", provisioning.ClassRejected, nil},
		{actionStart, "Unavailable", provisioning.ClassAmbiguous, nil},
	} {
		virtual(t, string(c.action)+"/"+c.code, func(t *testing.T) {
			s, p, req := rentStopped(t, Config{})
			call := map[powerAction]switchCall{actionStop: p.SwitchOff, actionStart: p.SwitchOn}[c.action]
			before := s.Calls(string(c.action))
			s.Refuse(string(c.action), c.code)
			err := call(t.Context(), req)
			providertest.Failed(t, err, c.class, c.cause)
			require.NotErrorIs(t, err, provisioning.ErrStillWorking)
			require.Equal(t, before+1, s.Calls(string(c.action)))
		})
	}
}

// A stop whose answer is lost is not repeated, and its error does not invite a repetition.
// A read that fails afterwards leaves no doubt about the stop, so it does not end the wait.
func TestStopWithoutAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwitchServer()
		p := wired(t, s, Config{})
		req := rentRunning(t, s, p)
		cut := wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			s.ServeHTTP(httptest.NewRecorder(), r)
			io.WriteString(w, "<StopInstancesRes")
		}), Config{})
		providertest.Failed(t, await(t, cut.SwitchOff, req), provisioning.ClassAmbiguous, nil)
		require.Equal(t, "stopping", s.Billed()[0].State)
		require.Equal(t, 1, s.Calls("StopInstances"))

		req = rentRunning(t, s, p)
		require.ErrorIs(t, p.SwitchOff(t.Context(), req), provisioning.ErrStillWorking)
		s.Refuse("DescribeInstances", "InternalError")
		require.ErrorContains(t, p.SwitchOff(t.Context(), req), "InternalError")
		s.Refuse("DescribeInstances", "InternalError")
		require.NoError(t, await(t, p.SwitchOff, req))
		require.Equal(t, 2, s.Calls("StopInstances"))
	})
}

func TestStartFallsBack(t *testing.T) {
	for reason, cause := range map[string]error{
		"Server.InsufficientInstanceCapacity": provisioning.ErrCapacity, "Client.VolumeLimitExceeded": provisioning.ErrQuota, "Client.InternalError": nil,
	} {
		for _, pending := range []time.Duration{0, 5 * time.Second} { // no read sees the shorter one
			virtual(t, reason+"/"+pending.String(), func(t *testing.T) {
				s, p, req := rentStopped(t, Config{})
				s.StartTime = pending
				s.FailStart(reason)
				err := await(t, p.SwitchOn, req)
				providertest.Failed(t, err, provisioning.ClassRejected, cause)
				require.ErrorContains(t, err, reason)
				require.True(t, listedDead(t, p, req))

				s.Rewind(string(req.Lease), startLag/2)
				require.NoError(t, await(t, p.SwitchOn, req), "the old reason says nothing about the next start")
			})
		}
	}
}

func TestReadsLagBehindAStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p, req := rentStopped(t, Config{})
		s.Rewind(string(req.Lease), 2*time.Minute)
		require.NoError(t, await(t, p.SwitchOn, req))
		require.Equal(t, 2, s.Calls("StartInstances"), "only the second answer has shown that it runs")
		require.True(t, listedDead(t, p, req), "reads still lag")
	})
}

// The guest counts its lifetime from the first boot, so a start must not put the drain off.
func TestLifetimeEndsAtTheSameTimeAfterAStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		config := Config{Lifetime: 6 * time.Hour, FixedLifetime: true}
		s, p, req := rentStopped(t, config)
		want := s.Billed()[0].Launched.Add(config.Lifetime)
		time.Sleep(5 * time.Hour)
		require.NoError(t, await(t, p.SwitchOn, req))
		ends, err := wired(t, s, config).LeaseEnds(t.Context(), []sshboot.Attempt{{Lease: req.Lease}})
		require.NoError(t, err)
		require.WithinDuration(t, want, ends[req.Lease], 0)
	})
}

func TestOneReadServesAllSwitches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwitchServer()
		p := wired(t, s, Config{})
		var machines []provisioning.FollowRequest
		for range 20 {
			machines = append(machines, rentRunning(t, s, p))
		}
		for _, call := range []switchCall{p.SwitchOff, p.SwitchOn} {
			began, reads := time.Now(), s.Calls("DescribeInstances")
			var all sync.WaitGroup
			for _, req := range machines {
				all.Go(func() { assert.NoError(t, await(t, call, req)) })
			}
			all.Wait()
			require.Less(t, time.Since(began), s.StopTime+15*time.Second)
			require.LessOrEqual(t, s.Calls("DescribeInstances")-reads, int(time.Since(began)/readInterval)+1)
		}
	})
}
