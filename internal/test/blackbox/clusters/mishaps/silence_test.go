package mishaps_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/members"
)

func TestMachinesThatFallSilentTogetherStayAtAFullQuota(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(3, "v1"))
		before := w.live()
		w.cloud.SetQuota(3)
		w.machines.Connect(nil)
		time.Sleep(4 * hour)
		w.connect()
		time.Sleep(20 * minute)
		assert.Zero(w.t, w.gone(before), "machines destroyed")
	})
}

func TestAnEarlierWitnessDoesNotMakeTheHourADay(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(1, "v1"))
		first := w.live()[0]
		w.machines.Connect(nil)
		time.Sleep(40 * minute)
		w.hang(true, first)
		w.cloud.SetQuota(1)
		time.Sleep(5 * minute)
		w.connect()
		assert.Less(w.t, w.untilWorking(5*hour, 1), 180)
	})
}

func TestRestartsDoNotPutARepairOff(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(1, "v1"))
		w.cloud.SetQuota(1)
		w.hang(true, w.live()[0])
		for i := 0; i < 24 && w.working() == 0; i++ {
			time.Sleep(10 * minute)
			if w.working() == 0 {
				w.manage()
			}
		}
		assert.Equal(w.t, 1, w.working(), "after four hours")
	})
}

func TestAPowerCutDoesNotHaltTheRolloutOfAQuorum(t *testing.T) {
	play(t, func(w *world) {
		w.isHealthy = func() bool { // a member needs a majority
			running := 0
			for _, h := range w.hosts {
				if h.serves {
					running++
				}
			}
			return running >= 2
		}
		db := func(image string) clusters.Groups {
			return clusters.Groups{"db": servers(3, image, members.Group{Membership: members.Quorum})}
		}
		w.begin(db("v1"))
		w.apply("c", db("v2"))
		w.until(hour, func() bool { return w.working("v2") == 2 && w.working("v1") == 0 })
		off := slices.DeleteFunc(w.live(), func(k key) (isIdle bool) {
			w.do(func() { isIdle = w.hosts[k].upAt.IsZero() })
			return isIdle
		})
		for _, k := range off {
			w.machines.PowerOff(k)
		}
		time.Sleep(90 * minute)
		for _, k := range off {
			w.machines.PowerOn(k)
		}
		time.Sleep(90 * minute)
		assert.Equal(w.t, 3, w.working("v2"))
		assert.Equal(w.t, condition.Ready, w.cluster().Condition.State, w.cluster().Condition.Message)
	})
}

// The count goes to 0 and back, as that of a pool does.
func TestOnlyAReportEndsAnOutage(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(3, "v1"))
		w.machines.Connect(nil)
		time.Sleep(15 * minute)
		w.apply("c", web(0, "v1"))
		time.Sleep(70 * minute)
		w.apply("c", web(3, "v2"))
		time.Sleep(100 * minute)
		w.connect()
		time.Sleep(hour)
		assert.Equal(w.t, 3, w.working("v2"))
		assert.Equal(w.t, condition.Ready, w.cluster().Condition.State, w.cluster().Condition.Message)
	})
}

// The reports of other clusters do not show that a new machine of this one would get through.
func TestATaskBehindAFirewallKeepsItsMachines(t *testing.T) {
	play(t, func(w *world) {
		w.begin(clusters.Groups{"job": servers(3, "task", members.Group{Task: &members.Task{MaxDuration: -1}})})
		before := w.live()
		w.apply("a", web(1, "v1"))
		w.apply("b", web(1, "v1"))
		time.Sleep(10 * minute)
		cut := func(isOn bool) bool {
			for _, k := range w.live() {
				w.machines.SetSilent(k, isOn && k.Run == before[0].Run)
			}
			return false
		}
		w.until(30*minute, func() bool { return cut(true) })
		cut(false)
		time.Sleep(30 * minute)
		assert.Zero(w.t, w.gone(before), "machines destroyed")
	})
}

func TestAnImageThatCannotReportHaltsAfterAnOldOutage(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(3, "v1"))
		w.machines.Connect(nil)
		time.Sleep(15 * minute)
		w.apply("c", web(0, "v1"))
		time.Sleep(70 * minute)
		w.connect()
		time.Sleep(3 * hour)
		w.apply("c", web(3, "mute"))
		took := w.until(3*hour, func() bool {
			for _, k := range w.live() {
				var isMute bool
				w.do(func() { isMute = w.hosts[k].spec.Shape.Image == "mute" })
				w.machines.SetSilent(k, isMute)
			}
			return w.working("v1") == 3
		})
		w.t.Logf("%d minutes", took)
		assert.LessOrEqual(w.t, took, 45)
	})
}

// One run of CI loses its network, and is deleted. The first machines of the next run are duds.
func TestTheOutageOfADeletedClusterDoesNotSlowTheNextOne(t *testing.T) {
	for _, quota := range []int{1, 5} {
		t.Run(fmt.Sprint("a quota of ", quota), func(t *testing.T) {
			play(t, func(w *world) {
				w.begin(web(3, "v1"))
				w.hang(true, w.live()...)
				w.cloud.SetQuota(3)
				time.Sleep(15 * minute)
				require.NoError(w.t, w.manager.Delete(w.t.Context(), "c"))
				w.t.Logf("the deletion takes %d minutes", w.until(26*hour, func() bool { return w.cloud.LiveTotal() == 0 }))
				time.Sleep(2 * hour)
				w.cloud.SetQuota(quota)
				w.machines.Connect(nil)
				w.apply("next", web(1, "v2"))
				time.Sleep(minute)
				w.hang(true, w.live()...)
				w.connect()
				assert.LessOrEqual(w.t, w.untilWorking(26*hour, 1, "v2"), 45)
			})
		})
	}
}
