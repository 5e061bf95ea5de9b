package gceprovisioning

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// switchCall is SwitchOff or SwitchOn.
type switchCall func(context.Context, provisioning.FollowRequest) error

// await repeats a call while it is not over, up to 100 times.
func await(t *testing.T, call switchCall, req provisioning.FollowRequest) (err error) {
	for range 100 {
		if err = call(t.Context(), req); !errors.Is(err, provisioning.ErrStillWorking) {
			break
		}
		time.Sleep(time.Second)
	}
	return err
}

// rentRunning creates one more instance.
func (p *project) rentRunning(provider *Provider) provisioning.FollowRequest {
	create := first()
	create.Key.Attempt += provisioning.NodeAttemptID(p.Calls(gcetest.Insert))
	return provisioning.FollowRequest{Key: create.Key, Spec: create.Spec, Lease: p.rent(provider, create).Lease}
}

func (p *project) rentStopped(provider *Provider) provisioning.FollowRequest {
	req := p.rentRunning(provider)
	require.NoError(p.t, await(p.t, provider.SwitchOff, req))
	return req
}

func TestValidateSwitch(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		script := func(provisioning.CreateLeaseRequest) string { return "#!/bin/sh\n" }
		spot, debian := group, group
		spot.Shape.Interruptible, debian.Shape.Image = true, "projects/debian-cloud/global/images/family/debian-12"
		require.Empty(t, p.open(Config{Script: script, Lifetime: time.Hour}).ValidateSwitch(spot))
		require.Len(t, p.open(Config{Script: script}).ValidateSwitch(debian), 1)
		require.Empty(t, p.open(Config{Script: script, Instance: func(provisioning.CreateLeaseRequest, *compute.Instance) {}}).ValidateSwitch(debian))

		provider := p.open(Config{Script: script, NoCloudInit: true})
		require.Len(t, provider.ValidateSwitch(group), 1)
		providertest.Failed(t, provider.SwitchOff(t.Context(), p.rentRunning(provider)), provisioning.ClassRejected, nil)
		require.Zero(t, p.Calls(gcetest.Stop))
	})
}

func TestStopAndStart(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{Instance: func(_ provisioning.CreateLeaseRequest, in *compute.Instance) {
			in.Disks = append(in.Disks, &compute.AttachedDisk{Type: "SCRATCH"})
		}})
		req := p.rentStopped(provider)
		require.Equal(t, "TERMINATED", p.only().Status)

		require.NoError(t, provider.SwitchOn(t.Context(), req))
		found, err := provider.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key, Lease: req.Lease})
		require.NoError(t, err)
		require.Equal(t, "127.0.0.3", found.Endpoint.Host)
		require.NoError(t, provider.SwitchOn(t.Context(), req))
		require.Equal(t, []int{1, 1}, []int{p.Calls(gcetest.Stop), p.Calls(gcetest.Start)})

		require.ErrorIs(t, provider.SwitchOff(t.Context(), req), provisioning.ErrStillWorking)
		require.NoError(t, await(t, provider.SwitchOn, req), "the start waits for the end of the stop")
		require.Equal(t, "RUNNING", p.only().Status)
	})
}

func TestDestroyDuringAndAfterAStop(t *testing.T) {
	for state, after := range map[string]time.Duration{"STOPPING": 0, "TERMINATED": time.Minute} {
		t.Run(state, func(t *testing.T) {
			inProject(t, func(t *testing.T, p *project) {
				provider := p.open(Config{})
				req := p.rentRunning(provider)
				require.ErrorIs(t, provider.SwitchOff(t.Context(), req), provisioning.ErrStillWorking)
				time.Sleep(after)
				require.Equal(t, state, p.only().Status)
				require.NoError(t, provider.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key, Spec: req.Spec, Lease: req.Lease}))
				p.requireEmpty()
				require.ErrorIs(t, provider.SwitchOff(t.Context(), req), provisioning.ErrLeaseLost)
				require.ErrorIs(t, provider.SwitchOn(t.Context(), req), provisioning.ErrLeaseLost)
			})
		})
	}
}

func TestFailedSwitch(t *testing.T) {
	const inAnswer, inOperation = false, true
	for _, c := range []struct {
		method gcetest.Method
		late   bool
		status int
		code   string
		class  provisioning.FailureClass
		cause  error
	}{
		{gcetest.Stop, inAnswer, 403, "rateLimitExceeded", provisioning.ClassNotStarted, provisioning.ErrThrottled},
		{gcetest.Stop, inAnswer, 403, "forbidden", provisioning.ClassRejected, nil},
		{gcetest.Stop, inAnswer, 503, "backendError", provisioning.ClassAmbiguous, nil},
		{gcetest.Stop, inOperation, 503, "INTERNAL_ERROR", provisioning.ClassAmbiguous, nil},
		{gcetest.Start, inAnswer, 403, "quotaExceeded", provisioning.ClassRejected, provisioning.ErrQuota},
		{gcetest.Start, inAnswer, 503, "backendError", provisioning.ClassAmbiguous, nil},
		{gcetest.Start, inOperation, 503, "ZONE_RESOURCE_POOL_EXHAUSTED", provisioning.ClassRejected, provisioning.ErrCapacity},
		{gcetest.Start, inOperation, 403, "QUOTA_EXCEEDED", provisioning.ClassRejected, provisioning.ErrQuota},
		{gcetest.Start, inOperation, 403, "RESOURCE_OPERATION_RATE_EXCEEDED", provisioning.ClassNotStarted, provisioning.ErrThrottled},
	} {
		t.Run(string(c.method)+"/"+c.code, func(t *testing.T) {
			inProject(t, func(t *testing.T, p *project) {
				provider := p.open(Config{})
				req, call, stays := p.rentRunning(provider), provider.SwitchOff, "RUNNING"
				if c.method == gcetest.Start {
					require.NoError(t, await(t, call, req))
					call, stays = provider.SwitchOn, "TERMINATED"
					p.StartTime = 2 * waitTimeout // a sold-out zone may take longer to refuse than one call waits
				}
				if failure := (gcetest.Failure{Status: c.status, Code: c.code, Message: "The test asked for it."}); c.late {
					p.FailOperation(c.method, failure, stays)
				} else {
					p.Fail(c.method, failure)
				}
				providertest.Failed(t, await(t, call, req), c.class, c.cause)
				require.Equal(t, 1, p.Calls(c.method))
				require.NoError(t, await(t, call, req), "a later try begins anew")
			})
		})
	}
}

// Once Google has accepted a stop, no failed read makes it unclear or has it sent again.
func TestStopOutlastsFailedReads(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{})
		req, outage := p.rentRunning(provider), gcetest.Failure{Status: http.StatusServiceUnavailable, Code: "backendError", Message: "Try again."}
		p.Fail(gcetest.Wait, outage)
		require.ErrorIs(t, provider.SwitchOff(t.Context(), req), provisioning.ErrStillWorking)
		p.Fail(gcetest.Get, outage)
		providertest.Failed(t, await(t, provider.SwitchOff, req), provisioning.ClassNotStarted, nil)
		p.Edit(string(req.Lease), status("STOPPING")) // although the operation is done
		require.ErrorIs(t, provider.SwitchOff(t.Context(), req), provisioning.ErrStillWorking)
		p.Edit(string(req.Lease), status("TERMINATED"))
		require.NoError(t, provider.SwitchOff(t.Context(), req))
		require.Equal(t, 1, p.Calls(gcetest.Stop))
	})
}

func TestStopWithoutAnOperationIsUnclear(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{})
		req := p.rentRunning(provider)
		p.Answer(gcetest.Stop, http.StatusOK, "{}")
		providertest.Failed(t, await(t, provider.SwitchOff, req), provisioning.ClassAmbiguous, errNoOperation)
		require.Equal(t, 1, p.Calls(gcetest.Stop))
	})
}

// A new process does not know the operation, and must still not take STAGING for a success.
func TestStartOfAnEarlierProcessFails(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		req := p.rentStopped(p.open(Config{}))
		p.StartTime = time.Minute
		for range 2 {
			p.FailOperation(gcetest.Start, gcetest.Failure{Status: 503, Code: "ZONE_RESOURCE_POOL_EXHAUSTED", Message: "Sold out."}, "TERMINATED")
		}
		require.ErrorIs(t, p.open(Config{}).SwitchOn(t.Context(), req), provisioning.ErrStillWorking)
		providertest.Failed(t, await(t, p.open(Config{}).SwitchOn, req), provisioning.ClassRejected, provisioning.ErrCapacity)
	})
}

func TestLifetimeBeginsAnewAtAStart(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{Lifetime: time.Hour})
		req := p.rentStopped(provider)
		end := func() time.Time {
			ends, err := provider.LeaseEnds(t.Context(), []sshboot.Attempt{{Lease: req.Lease}})
			require.NoError(t, err)
			return ends[req.Lease]
		}
		require.Zero(t, end())
		for range 2 {
			require.NoError(t, provider.SwitchOn(t.Context(), req))
			require.WithinDuration(t, time.Now().Add(time.Hour), end(), time.Second)
			require.NoError(t, await(t, provider.SwitchOff, req))
		}
	})
}

func TestSwitchesNeedFewRequests(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{})
		var instances []provisioning.FollowRequest
		for range 20 {
			instances = append(instances, p.rentRunning(provider))
		}
		before, _ := p.wire.Requests()
		var all sync.WaitGroup
		for _, req := range instances {
			all.Go(func() {
				assert.NoError(t, await(t, provider.SwitchOff, req))
				assert.NoError(t, await(t, provider.SwitchOn, req))
			})
		}
		all.Wait()
		after, _ := p.wire.Requests()
		require.LessOrEqual(t, after-before, 8*len(instances), "five for a stop of 45 s, and three for a start")
	})
}
