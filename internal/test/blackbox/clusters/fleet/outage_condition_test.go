// This file checks what the conditions say during an outage of the service's own network.

package fleet

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

// forbidOtherAlarms fails the test if any cluster is ever stalled or blocked for another reason than the outage. Call it before Start.
func (w world) forbidOtherAlarms(t *testing.T) {
	w.Config.OnChange = func(name string, c clusters.Cluster) {
		if now := c.Condition; now.State == condition.Stalled || now.State == condition.Blocked {
			assert.Equal(t, condition.ServiceOutage, now.Reason, "%s at %v: %s", name, time.Now(), now.Message)
		}
	}
}

func (w world) requireOutageIn(names ...string) {
	w.T.Helper()
	for _, name := range names {
		for id, c := range w.get(name).Conditions {
			require.Equal(w.T, condition.ServiceOutage, c.Reason, "%s/%s: %s", name, id, c.Message)
			require.Len(w.T, c.Remedies, 1)
			require.Equal(w.T, "CheckNetwork", c.Remedies[0].Action)
		}
	}
}

// For a similar report, see https://github.com/cloudfoundry/bosh/issues/2527.
func TestAnOutageIsNotBlamedOnTheMachines(t *testing.T) {
	verify.Slow(t)
	shop := database(1)
	shop["app"] = clusterworld.Group(1, "app", clusterworld.Client)
	fleets := map[string][]clusters.Groups{
		"several kinds":    {database(3), web(2), shop, web(1)},
		"single databases": {database(1), database(1), database(1)},
	}
	for name, all := range fleets {
		for _, interval := range []time.Duration{10 * time.Second, 30 * time.Second} {
			t.Run(fmt.Sprintf("%s with reports every %v", name, interval), func(t *testing.T) {
				defer func(was time.Duration) { clusterworld.Home.Interval = was }(clusterworld.Home.Interval)
				clusterworld.Home.Interval = interval
				play(t, func(t *testing.T, w world) {
					w.forbidOtherAlarms(t)
					w.startWithGrace(time.Hour, 0)
					for i, name := range numbered(len(all)) {
						w.reach(all[i], name)
					}
					machines := w.cutAll()
					time.Sleep(16 * time.Minute)
					w.requireOutageIn(w.Names()...)
					_, err := w.Await("c0")
					require.ErrorIs(t, err, clusters.ErrNeedsPerson)
					require.ErrorContains(t, err, "ServiceOutage")

					for _, length := range []time.Duration{3 * time.Second, time.Minute} {
						w.blip(length)
						time.Sleep(3 * time.Minute)
					}
					w.Start()
					time.Sleep(13 * time.Minute)
					w.requireOutageIn(w.Names()...)

					w.endCut(machines)
					for name, c := range w.Conditions() {
						require.Equal(t, condition.Available, c.Reason, name)
					}
				})
			})
		}
	}
}

func TestAnOutageHidesNoMachineThatIsListedAsOff(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		w.startWithGrace(time.Hour, 0)
		twoDatabases := database(1)
		twoDatabases["other"] = twoDatabases["db"]
		w.reach(twoDatabases, "c0")
		w.reach(database(1), "c1", "c2", "c3")
		w.cutAll()
		time.Sleep(3 * time.Minute)
		for key := range w.billed("c0") {
			if key.Node == "other-0" {
				w.Machines.PowerOff(key)
			}
		}
		within(t, provisioning.DefaultInventoryInterval+time.Minute, "the list", func() bool { return w.get("c0").Condition.Reason == condition.MembersOff })
		require.EqualValues(t, "other", w.get("c0").Condition.Group)
		require.Equal(t, condition.ServiceOutage, w.get("c0").Conditions["db"].Reason)
		w.requireOutageIn("c1", "c2", "c3")
	})
}

func TestNoConditionNamesAnOutageWithoutAGrace(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.startWithGrace(-1, 0)
		w.reach(database(1), numbered(3)...)
		w.cutAll()
		time.Sleep(3 * time.Minute)
		require.Equal(t, condition.MembersOff, w.get("c0").Condition.Reason)
	})
}

// After an outage, a member says within five seconds that it works. But with reports every 30 seconds, the check of its
// backend may go on failing for another 40. Each run ends the cut at another point in those intervals.
func TestMembersOutlastTheSlowReportsAfterAnOutage(t *testing.T) {
	verify.Slow(t)
	defer func(was time.Duration) { clusterworld.Home.Interval = was }(clusterworld.Home.Interval)
	clusterworld.Home.Interval = 30 * time.Second
	for _, size := range []int{1, 3} {
		for offset := 3 * time.Second; offset < 30*time.Second; offset += 5 * time.Second {
			t.Run(fmt.Sprintf("%d members after %v", size, offset), func(t *testing.T) {
				play(t, func(t *testing.T, w world) {
					w.forbidOtherAlarms(t)
					w.startWithGrace(time.Hour, 0)
					for _, name := range numbered(6) {
						require.NoError(t, w.Put(name, database(size)))
						time.Sleep(1700 * time.Millisecond) // so that their reports are out of step
					}
					time.Sleep(3 * time.Minute)
					machines := w.cutAll()
					time.Sleep(13*time.Minute + offset)
					w.endCut(machines)
				})
			})
		}
	}
}
