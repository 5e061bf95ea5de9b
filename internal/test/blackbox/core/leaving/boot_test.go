// This file tests attempts whose calls fail before they are ready.

package leaving_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// The time for an endpoint runs out while the provider refuses look-ups. Then the service
// restarts. The machine has to be looked up before it is given back.
func TestLookUpAfterARestart(t *testing.T) { lookUpAfterARestart(t, 15*time.Minute) }

// The first look-up of the new process does not reach the provider.
func TestLookUpAfterARestartFailsOnce(t *testing.T) {
	lookUpAfterARestart(t, 15*time.Minute, fakebackend.Refuse())
}

// The process ends just before the time has run out.
func TestLookUpAfterARestartAtTheDeadline(t *testing.T) {
	lookUpAfterARestart(t, 10*time.Minute-time.Second, fakebackend.Slow(20*time.Second))
}

func lookUpAfterARestart(t *testing.T, stopAfter time.Duration, first ...fakebackend.Outcome) {
	w := newWorld(t, group("w", 1, recommended))
	w.Cloud.Script("w-0", provisioning.CreateLease, fakebackend.OKNoEndpoint())
	w.OnCall = failing(provisioning.LookupEndpoint, "", fakebackend.Throttled())
	w.start()
	w.run(stopAfter)
	w.stop()
	w.run(time.Hour)
	w.OnCall = nil
	w.Cloud.Script("w-0", provisioning.LookupEndpoint, first...)
	w.start()
	w.run(time.Hour)
	assert.True(t, w.c.Status().Converged && w.Cloud.Created("w-0") == 1, "%d machines were rented for one slot", w.Cloud.Created("w-0"))
}

// The credentials of one provider have expired, and the service restarts. The other provider has
// to be used as before, and no machine of the first may be given up.
//
// After https://github.com/skypilot-org/skypilot/issues/4373
func TestOneOfTwoProvidersIsLocked(t *testing.T) {
	here, there := group("w", 3, recommended), group("x", 5, recommended)
	here.Provider, there.Provider = "a", "b"
	w := newWorld(t, here, there)
	locked := false
	other := fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		if locked {
			return fakebackend.Error()
		}
		return c.Outcome
	}})
	w.Config.Backend = provisioning.ByProvider{"a": w, "b": fakebackend.Drainer{Backend: other}}
	w.up()
	locked = true
	other.FailLists(errors.New("the token has expired"))
	w.stop()
	w.start()
	w.Cloud.Remove("w-0")
	w.setCount("w", 5)
	w.run(6 * time.Hour)
	assert.True(t, w.serving("") == 5, "%d of 5 nodes work", w.serving(""))
	assert.True(t, other.Calls("x-0", provisioning.DestroyLease) == 0 && w.c.Status().Ready == 10, "%v", w.c.ExplainCluster())
}

// A power cut ends the service and three half-built machines. The slots have to go on afterwards.
//
// After https://github.com/cloudbase/garm/issues/401
func TestPowerCut(t *testing.T) {
	w := newWorld(t, group("w", 0, recommended)).up()
	w.Cloud.Script("w-0", provisioning.CreateLease, fakebackend.DoneHang())
	w.Cloud.Script("w-1", provisioning.CreateLease, fakebackend.OKNoEndpoint())
	w.OnCall = failing(provisioning.LookupEndpoint, "", fakebackend.NotReady())
	w.setCount("w", 3)
	w.run(30 * time.Second)
	w.stop()
	for i := range 3 {
		require.True(t, w.Cloud.Remove(slot(i)) == 1, "there is a machine")
	}
	w.run(5 * time.Hour)
	w.OnCall = nil
	w.start()
	w.run(10 * time.Minute)
	assert.True(t, w.c.Status().Converged && w.Cloud.LiveTotal() == 3, "%v", w.c.ExplainCluster())
}

// A machine stops answering while it boots, and the outcome of its start is unknown. It must not
// be billed for ever.
func TestMachineThatCannotBeReachedWhileItBoots(t *testing.T) {
	fates := map[string]func(*world){
		"hangs":    func(*world) {},
		"stops":    func(w *world) { w.Cloud.Kill("w-0") },
		"vanishes": func(w *world) { w.Cloud.Remove("w-0") },
	}
	for fate, meet := range fates {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, restart %v", fate, restarts), func(t *testing.T) {
				w := newWorld(t, group("w", 1, recommended))
				starts := 0
				w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
					if c.Key.Attempt > 1 || c.Kind != provisioning.StartBootstrap && c.Kind != provisioning.DrainNode {
						return c.Outcome
					}
					switch starts++; {
					case starts > 1:
						return fakebackend.Refuse()
					case restarts:
						return fakebackend.NoJoin()
					}
					return fakebackend.Ambiguous()
				}
				w.start()
				w.run(time.Minute)
				first := w.in("w-0")
				if restarts {
					w.restart(0)
					w.run(time.Second)
				}
				meet(w)
				w.run(3 * time.Hour)
				require.Greater(t, starts, 1)
				assert.False(t, w.exists(first))
				assert.True(t, w.c.Status().Converged, w.explain("w-0"))
				w.tearDown(time.Minute)
			})
		}
	}
}

// No look-up reaches the provider. The machine goes an hour late, and its spec is not blamed.
func TestLookUpsThatNeverLeave(t *testing.T) {
	w := newWorld(t, group("w", 1, provisioning.Rollout{Surge: 1, HaltAfter: 1})).up()
	w.Cloud.Script("w-1", provisioning.CreateLease, fakebackend.OKNoEndpoint())
	w.OnCall = failing(provisioning.LookupEndpoint, "", fakebackend.Refuse())
	w.setImage("v2")
	w.run(89 * time.Minute)
	require.Zero(t, w.Cloud.Destroyed("w-1"))
	w.run(3 * time.Minute)
	assert.Equal(t, 1, w.Cloud.Destroyed("w-1"))
	assert.False(t, w.halted())
}

// A refused create cannot take effect later, so there is nothing to wait for.
func TestTeardownWithAWrongKey(t *testing.T) {
	w := newWorld(t, group("w", 1, recommended))
	w.OnCall = failing(provisioning.CreateLease, "", fakebackend.Rejected())
	w.start()
	w.run(time.Minute)
	require.Greater(t, w.Cloud.Calls("w-0", provisioning.CreateLease), 1)
	n, _ := w.c.Driver().Node("w-0")
	assert.Zero(t, n.Retry.CreatesSent)
	assert.Zero(t, n.Retry.LastCreateAt)
	w.tearDown(time.Second)
}
