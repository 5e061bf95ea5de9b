package mishaps_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/pool"
)

func TestARolloutOfAgentsThatNeverExitEnds(t *testing.T) {
	play(t, func(w *world) {
		w.neverExits = true
		w.run(plain, group("w", 10, "v1"))
		time.Sleep(hour)
		w.deploy(group("w", 10, "v2"))
		for range 7 { // a restart must not begin the wait anew
			time.Sleep(5 * hour)
			w.t.Logf("%d updated", w.working("v2"))
			w.run(plain, group("w", 10, "v2"))
		}
		assert.Equal(w.t, 10, w.working("v2"), "after 35 hours")
	})
}

func TestAnAgentThatFailsItsChecksAndNeverExitsGetsAnHour(t *testing.T) {
	play(t, func(w *world) {
		w.neverExits = true
		w.run(plain, group("w", 3, "v1"))
		time.Sleep(hour)
		sick := w.live()[:1]
		w.cloud.KillAgent(sick[0].Node)
		assert.LessOrEqual(w.t, w.until(26*hour, func() bool { return w.gone(sick) == 1 }), 75)
	})
}

func TestARolloutDoesNotWaitADayForASuspectedAgent(t *testing.T) {
	play(t, func(w *world) {
		w.neverExits = true
		w.run(plain, group("w", 3, "v1"))
		time.Sleep(hour)
		sick := w.live()[:1]
		w.cloud.KillAgent(sick[0].Node)
		time.Sleep(3 * minute)
		w.deploy(group("w", 3, "v2"))
		time.Sleep(10 * minute)
		assert.LessOrEqual(w.t, w.until(26*hour, func() bool { return w.gone(sick) == 1 }), 65)
	})
}

func TestARollbackDoesNotWaitADayForTheBadImage(t *testing.T) {
	for name, configure := range both {
		for _, count := range []int{1, 3} {
			t.Run(fmt.Sprint(name, " ", count), func(t *testing.T) {
				play(t, func(w *world) {
					w.run(configure, group("w", count, "v1"))
					time.Sleep(hour)
					w.run(configure, group("w", count, "v2"))
					time.Sleep(20 * minute)
					require.Equal(w.t, count, w.working("v2"))
					w.stick()
					w.run(configure, group("w", count, "v1"))
					back := w.untilWorking(30*hour, count, "v1")
					gone := back + w.until(30*hour, func() bool { return w.working("v2") == 0 })
					w.t.Logf("v1 is back after %d minutes, and v2 is gone after %d", back, gone)
					assert.LessOrEqual(w.t, gone, count*70)
				})
			})
		}
	}
}

func TestARollbackOfMembersDoesNotWaitADay(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(1, "v1"))
		w.rollOut(1)
		w.stick()
		bad := w.live()
		w.apply("c", web(1, "v1"))
		gone := w.until(3*hour, func() bool { return w.gone(bad) == 1 })
		w.t.Logf("v2 is gone after %d minutes", gone)
		assert.LessOrEqual(w.t, gone, 70)
		w.do(func() { w.hosts[bad[0]].jobEnd = time.Time{} })
	})
}

// The agent ignores SIGTERM, as a shell does that is the first process of a container.
func TestEachDeployOfADeafAgentIsQuick(t *testing.T) {
	play(t, func(w *world) {
		w.neverExits = true
		w.run(plain, group("w", 2, "v0"))
		for _, image := range []string{"v1", "v2", "v3"} {
			time.Sleep(hour)
			w.deploy(group("w", 2, image))
			took := w.untilWorking(30*hour, 2, image)
			if image != "v1" {
				assert.LessOrEqual(w.t, took, 130, "the group has shown already that it never exits")
			}
		}
	})
}

func TestAScaleDownForTheNightSavesMoneyAndEndsInTheMorning(t *testing.T) {
	for name, c := range map[string]struct {
		configure settings
		quota     int
	}{"plain": {plain, 0}, "safe": {safe, 0}, "safe with a quota": {safe, 11}} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.neverExits = true
				w.run(c.configure, group("w", 10, "v1"))
				if c.quota > 0 {
					w.cloud.SetQuota(c.quota)
				}
				time.Sleep(hour)
				w.run(c.configure, group("w", 2, "v1"))
				night := w.bill(12 * hour)
				w.run(c.configure, group("w", 10, "v1"))
				time.Sleep(10 * minute)
				ready, billed := w.takingWork(), w.cloud.LiveTotal()
				took := 10 + w.until(24*hour, func() bool { return w.takingWork() >= 10 })
				w.t.Logf("%.0f machine-hours in the night; in the morning %d are ready and %d billed; ten are ready after %d minutes", night, ready, billed, took)
				assert.Less(w.t, night, 40.0)
				assert.LessOrEqual(w.t, took, 15)
			})
		})
	}
}

// A job of CI ends with a teardown, or keeps its store for the next run and only takes its group out.
func TestTheEndOfACIRunTakesAnHour(t *testing.T) {
	for name, end := range map[string]func(*world){
		"teardown":   func(w *world) { go w.controller.Teardown(w.t.Context()) },
		"count of 0": func(w *world) { w.deploy(group("w", 0, "v1")) },
		"teardown during a drain": func(w *world) {
			w.deploy(group("w", 3, "v2"))
			time.Sleep(2 * hour)
			go w.controller.Teardown(w.t.Context())
			time.Sleep(minute)
			w.run(plain, group("w", 3, "v2"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.neverExits = true
				w.run(plain, group("w", 3, "v1"))
				time.Sleep(20 * minute)
				end(w)
				took := w.until(30*hour, func() bool { return w.cloud.LiveTotal() == 0 })
				w.t.Logf("%d minutes", took)
				assert.LessOrEqual(w.t, took, 65)
			})
		})
	}
}

func TestAPoolThatIsTakenOutOfTheCodeGoesAfterItsJobTime(t *testing.T) {
	play(t, func(w *world) {
		jobs, err := pool.New(pool.Config{Group: "jobs", Max: 3, Warm: 3, MaxJobTime: 2 * hour})
		require.NoError(w.t, err)
		w.run(jobs.Configure, group("jobs", 0, "v1"), group("w", 1, "v1"))
		time.Sleep(hour)
		w.run(plain, group("jobs", 0, "v1"), group("w", 1, "v1"))
		w.deploy(group("w", 1, "v1"))
		took := w.until(30*hour, func() bool { return w.cloud.LiveTotal() == 1 })
		w.t.Logf("%d minutes", took)
		assert.LessOrEqual(w.t, took, 190)
	})
}
