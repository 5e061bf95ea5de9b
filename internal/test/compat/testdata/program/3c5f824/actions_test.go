// This file compares all routes of the status page, in a service with a pool and a cap.

package compat

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/status"
)

// openFull returns a service that has the group of richShape, and a pool in the group "ci".
func openFull(t *testing.T) *service {
	return suite{configure: func(s *service) p.ControllerConfig {
		shape, ci := richShape(), poolGroup
		ci.GroupID, ci.Capacity.Alternatives = "ci", []p.Alternative{{Name: "only", PricePerHour: 1}}
		shape.Groups, s.pool = append(shape.Groups, ci), newPool(t, "ci")
		return s.jobs().Configure(p.ControllerConfig{Shape: shape, Backend: market{s.cloud}})
	}}.open(t, t.TempDir(), newCloud())
}

// runShort leads to two jobs that run, one that waits, and a slot that the cap holds back.
func (s *service) runShort() {
	s.wait(time.Hour)
	s.update(func(c *p.ClusterShape) { c.MaxSpendPerHour = s.Status().SpendPerHour + 0.5 })
	s.acquire("a", "b")
	go s.jobs().Acquire(s.ctx, "waits")
	s.count(4)
	s.wait(time.Minute)
	s.assert(s.jobs().Stats().Waiting == 1, "a job waits")
}

func actions(t *testing.T) facts {
	const all = status.Pause | status.PauseAll | status.Resume | status.Replace | status.Retry |
		status.Retire | status.RollBack | status.Release | status.Resize | status.EndDrain
	f := facts{}
	synctest.Test(t, func(t *testing.T) {
		s := openFull(t)
		page := status.HandlerWith(s.Controller, all)
		get := func(routes ...string) {
			for _, route := range routes {
				f.call(t, page, "GET", route, http.StatusOK)
			}
		}
		// act previews an action, and confirms it.
		act := func(action, arguments string) {
			var preview struct{ Confirm string }
			must(t, json.Unmarshal(f.call(t, page, "GET", "preview.json?action="+action+"&"+arguments, http.StatusOK), &preview))
			f.call(t, page, "POST", action+"?"+arguments+"&confirm=stale", http.StatusConflict)
			f.call(t, status.Handler(s.Controller), "POST", action+"?"+arguments, http.StatusMethodNotAllowed)
			answer := httptest.NewRecorder() // no fact, because each handler has other confirmations
			page.ServeHTTP(answer, httptest.NewRequest("POST", "http://localhost/fleet/"+action+"?"+arguments+"&confirm="+preview.Confirm, nil))
			if answer.Code != http.StatusNoContent {
				t.Fatalf("POST /%s has status %d: %s", action, answer.Code, answer.Body)
			}
			s.wait(time.Minute)
		}
		s.runShort()
		get("status.json", "billed.json", "slot.json?id=w-0", "slot.json?id=w-3", "slot.json?id=ci-0", "search.json?q=w-1")
		// This finds all hosts. The creates run side by side, so a given host may be that of any slot.
		get("search.json?q=.invalid")
		get("preview.json?action=resize&id=w&count=9") // with a warning
		f.call(t, page, "POST", "resize?id=ci&count=1", http.StatusConflict)
		f.call(t, page, "POST", "resize?id=w&count=many", http.StatusBadRequest)
		f.call(t, page, "POST", "retire?id=none-0", http.StatusNotFound)
		f.call(t, page, "POST", "end-drain?id=w-0", http.StatusConflict)
		f.call(t, status.HandlerWithActions(s.Controller), "POST", "retire?id=w-0", http.StatusNotFound)

		s.update(func(c *p.ClusterShape) { c.MaxSpendPerHour, c.Group("w").Health.KeepFailedSeconds = 20, 0 })
		s.image("bad")
		s.wait(time.Hour)
		get("status.json?halted")
		act("retry", "id=w")
		act("roll-back", "id=w")
		s.assert(s.Shape().Group("w").Shape.Image == "v1", "the group is rolled back")
		act("resize", "id=w&count=5")
		act("release", "id=w-4")
		s.assert(s.Status().Groups[1].Desired == 4, "the group has four nodes")

		s.cloud.set("nodes work")
		act("retire", "id=w-0")
		get("slot.json?id=w-0&draining")
		act("end-drain", "id=w-0")
		act("replace", "id=w-1")
		act("pause", "")
		act("pause-all", "")
		s.assert(s.Status().PausedAll, "all is paused")
		get("status.json?paused")
		act("resume", "")
		s.assert(!s.Status().Paused, "the cluster runs again")
	})
	return f
}

func TestWriteActions(t *testing.T) { actions(t).save(t) }
func TestReadActions(t *testing.T)  { actions(t).keepSaved(t) }
