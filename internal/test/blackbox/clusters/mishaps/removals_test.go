package mishaps_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

func TestARenamedGroupKeepsServing(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(2, "v1"))
		w.apply("c", clusters.Groups{"front": servers(2, "v2", members.Group{})})
		fewest, _ := w.watch(10*minute, 2)
		assert.Equal(w.t, 2, fewest)
		assert.Equal(w.t, 2, w.working("v2"))
		assert.Equal(w.t, 2, w.cloud.LiveTotal())
	})
}

func TestARenameAtAFullQuotaEnds(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(2, "v1"))
		w.cloud.SetQuota(2)
		w.apply("c", clusters.Groups{"front": servers(2, "v2", members.Group{})})
		assert.LessOrEqual(w.t, w.untilWorking(3*hour, 2, "v2"), 5)
	})
}

func TestARenamedGroupOfOneNeverRunsTwiceBesideAnotherRename(t *testing.T) {
	play(t, func(w *world) {
		w.run(plain, group("cron", 1, "cron"), group("web", 2, "v1"))
		time.Sleep(hour)
		soldOutUntil := time.Now().Add(20 * minute)
		w.sellOut(func(s provisioning.NodeShape) bool { return s.Image == "v2" && time.Now().Before(soldOutUntil) })
		w.deploy(group("prod-cron", 1, "cron"), group("prod-web", 2, "v2"))
		twice := 0
		w.until(2*hour, func() bool { twice += w.working("cron") / 2; return false })
		w.t.Logf("it has run twice for %d minutes", twice/6)
		assert.Zero(w.t, twice)
	})
}

func TestARenameOnFixedHostsIsQuick(t *testing.T) {
	play(t, func(w *world) {
		w.run(plain, group("old", 3, "v1"))
		time.Sleep(hour)
		w.sellOut(func(provisioning.NodeShape) bool { return w.cloud.LiveTotal() >= 3 })
		w.deploy(group("new", 3, "v2"))
		assert.LessOrEqual(w.t, w.untilWorking(5*hour, 3, "v2"), 15)
	})
}

func TestARemovedGroupGoesBesideAnyOtherGroup(t *testing.T) {
	for name, rollout := range map[string]provisioning.Rollout{
		"default": {}, "all at once": {MaxUnavailable: provisioning.Percent(100)}, "never halts": {HaltAfter: -1},
		"all at once and never halts": {MaxUnavailable: provisioning.Percent(100), HaltAfter: -1},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				stays := group("w", 2, "v1")
				stays.Rollout = rollout
				w.run(plain, stays, group("gpu", 4, "gpu"))
				time.Sleep(3 * hour)
				w.run(plain, stays)
				took := w.until(5*hour, func() bool { return w.working("gpu") == 0 })
				w.t.Logf("%d minutes", took)
				assert.LessOrEqual(w.t, took, 5)
			})
		})
	}
}

// Each experiment is a group with a name of its own. The next one is added every 45 minutes, and its machines are scarce.
func TestARemovedGroupWaitsForAnHourAtMost(t *testing.T) {
	play(t, func(w *world) {
		w.run(plain, group("gpu", 8, "gpu"))
		time.Sleep(3 * hour)
		w.sellOut(everything)
		var billed float64
		for i := range 8 {
			w.deploy(group(provisioning.NodeGroupID(fmt.Sprint("try", i)), 2, "scarce"))
			billed += w.bill(45 * minute)
		}
		w.t.Logf("%.0f machine-hours", billed)
		assert.LessOrEqual(w.t, billed, 8.5)
	})
}

func TestARemovedTaskEndsAtOnce(t *testing.T) {
	play(t, func(w *world) {
		task := func(image string) clusters.Group {
			return servers(2, image, members.Group{Task: &members.Task{MaxDuration: 10 * hour}})
		}
		w.begin(clusters.Groups{"run1": task("wrong")})
		soldOutUntil := time.Now().Add(40 * minute)
		w.sellOut(func(provisioning.NodeShape) bool { return time.Now().Before(soldOutUntil) })
		old := w.live()
		w.apply("c", clusters.Groups{"run2": task("right")})
		stopped := w.until(2*hour, func() bool { return w.working("wrong") == 0 })
		gone := stopped + w.until(2*hour, func() bool { return w.gone(old) == 2 })
		w.t.Logf("its command ends after %d minutes, and its machines after %d", stopped, gone)
		assert.LessOrEqual(w.t, gone, 5)
	})
}

func TestADeletionDuringARenameIsQuick(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(2, "v1"))
		w.sellOut(everything)
		w.apply("c", clusters.Groups{"front": servers(2, "v2", members.Group{})})
		time.Sleep(5 * minute)
		assert.NoError(w.t, w.manager.Delete(w.t.Context(), "c"))
		assert.LessOrEqual(w.t, w.until(2*hour, func() bool { return w.cloud.LiveTotal() == 0 }), 5)
	})
}
