// This file tests that the page, its chart, the metrics and the conditions say the same about commands that do not work.

package deploys

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/status"
)

const (
	blue = iota
	amber
	red
)

// shown has the parts of status.json that these tests read.
type shown struct {
	Status  provisioning.Status
	Badge   struct{ Urgency int }
	History [][5]int64
	Events  []struct {
		Text  string
		Slots int
	}
}

func (s shown) eventTexts() (all []string) {
	for _, e := range s.Events {
		all = append(all, e.Text)
	}
	return all
}

// requireAgreement checks that every report has that many machines of all as ready, and returns status.json.
func (w *world) requireAgreement(t *testing.T, page http.Handler, ready, all int) shown {
	t.Helper()
	s := fetch[shown](t, page, "/status.json?fresh")
	var monitor metrics.Monitor
	monitor.Lead(w.controller())
	slots := fetch[[]struct{ State string }](t, page, "/slots.json")
	readySlots := slices.DeleteFunc(slots, func(s struct{ State string }) bool { return s.State != "ready" })
	point := s.History[len(s.History)-1]
	cluster, err := w.Get("c")
	require.NoError(t, err)

	require.Equal(t, ready, s.Status.Ready, "ready in status.json")
	require.Equal(t, ready, s.Status.Up, "up in status.json")
	require.Len(t, readySlots, ready, "slots")
	require.EqualValues(t, ready, point[3], "up in the chart")
	require.EqualValues(t, ready, point[4], "ready in the chart")
	require.Equal(t, ready, monitor.Status().Ready, "ready in the metrics")
	require.Equal(t, ready == all, s.Status.Converged, "converged in status.json")
	require.Equal(t, ready == all, monitor.Status().Converged, "converged in the metrics")
	require.Equal(t, ready == all, cluster.Condition.State == condition.Ready, cluster.Condition.Message)
	return s
}

func TestAllReportsAgreeWhileEveryCheckFails(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		db := servers(3, "v1")
		db.Machines.Health.ToleranceSeconds = 180
		w.settle(groups{"db": db})
		page := status.Handler(w.controller())
		w.requireAgreement(t, page, 3, 3)

		w.checksFail.Store(true)
		time.Sleep(40 * time.Second)
		assert.Regexp(t, `db-\d reports, but fails its health check`, w.requireAgreement(t, page, 0, 3).eventTexts())
		time.Sleep(time.Minute)
		for len(w.started("v1")) == 3 {
			require.Equal(t, red, w.requireAgreement(t, page, 0, 3).Badge.Urgency)
			time.Sleep(3 * time.Second)
		}
		for range 20 {
			require.Equal(t, red, w.requireAgreement(t, page, 0, 3).Badge.Urgency, "after a restart of the commands")
			time.Sleep(3 * time.Second)
		}

		w.checksFail.Store(false)
		time.Sleep(2 * time.Minute)
		s := w.requireAgreement(t, page, 3, 3)
		assert.Equal(t, blue, s.Badge.Urgency)
		assert.Regexp(t, `db-\d works again`, s.eventTexts())
	})
}

func TestAllReportsAgreeWhileAHeadIsDownAndTheServiceRestarts(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("app", func(ctx context.Context, p *process) bool {
			for w.up() > 0 && takes(time.Second)(ctx, p) {
			}
			return false
		})
		w.settle(groups{"db": servers(1, "v1"), "app": users(3, "app")})
		c := w.controller()
		page := status.HandlerWith(c, status.Retire)
		type preview struct{ Text, Warning string }
		ofHead := fetch[preview](t, page, "/preview.json?action=retire&id=db-0")
		assert.Contains(t, ofHead.Warning, "may stop working until it has a new one: 3 of app")
		assert.NotRegexp(t, "data|stand-in", ofHead.Text)
		assert.Empty(t, fetch[preview](t, page, "/preview.json?action=retire&id=app-0").Warning)

		require.NoError(t, c.Pause(t.Context()))
		head := w.started("v1")[0].Key
		c.Deliver(provisioning.Observation{Kind: provisioning.RetireRequested, Node: head.Node, Attempt: head.Attempt})
		time.Sleep(5 * time.Minute)
		assert.Equal(t, 3, w.requireAgreement(t, page, 0, 4).Status.SeemLost)

		w.Start()
		time.Sleep(2 * time.Minute)
		page = status.Handler(w.controller())
		assert.Equal(t, 3, w.requireAgreement(t, page, 0, 4).Status.SeemLost)

		require.NoError(t, w.controller().Resume(t.Context()))
		time.Sleep(5 * time.Minute)
		w.requireAgreement(t, page, 4, 4)
	})
}

func TestAllReportsAgreeWhileACanaryCrashes(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("bad", func(ctx context.Context, p *process) bool { return !takes(7*time.Second)(ctx, p) })
		w.settle(groups{"db": servers(3, "v1")})
		page := status.Handler(w.controller())
		w.apply(groups{"db": servers(3, "bad")})
		canary := w.awaitStart("bad", 2, 3*time.Minute).Key.Node
		time.Sleep(15 * time.Second)
		for range 100 {
			require.GreaterOrEqual(t, w.requireAgreement(t, page, 2, 3).Badge.Urgency, amber)
			slot := fetch[struct{ State, Summary string }](t, page, "/slot.json?id="+string(canary))
			require.Equal(t, "suspected", slot.State)
			require.Regexp(t, "its command|health check", slot.Summary)
			time.Sleep(3 * time.Second)
		}
	})
}

func TestAGoodDeployNeedsNoAttention(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.settle(groups{"db": servers(3, "v1")})
		page := status.Handler(w.controller())
		w.apply(groups{"db": servers(3, "v2")})
		for range 300 {
			s := fetch[shown](t, page, "/status.json")
			require.Equal(t, blue, s.Badge.Urgency, s.eventTexts())
			time.Sleep(2 * time.Second)
		}
		assert.NotRegexp(t, "exited|fails", w.requireAgreement(t, page, 3, 3).eventTexts())
	})
}

func TestACommandThatExitsOnceHasAnEvent(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		killed, kill := context.WithCancel(t.Context())
		defer kill()
		w.define("v1", until(killed, w.warmsUp(0)))
		w.settle(groups{"db": servers(1, "v1")})
		page := status.Handler(w.controller())
		w.define("v1", w.warmsUp(0))
		kill()
		time.Sleep(2 * time.Minute)
		events := strings.Join(w.requireAgreement(t, page, 1, 1).eventTexts(), "\n")
		assert.Regexp(t, "(?s)db-0 works again.*The command of db-0 has exited with status 1", events)
	})
}

func TestTheSearchFindsWhatTheKeeperSaysAboutAMachine(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		var isFull atomic.Bool
		w.define("df", func(_ context.Context, p *process) bool { return !isFull.Load() || p.Spec.Index%10 != 0 })
		db := servers(20, "v1")
		db.Members.Program.Health = []string{"df"}
		w.settle(groups{"db": db})
		isFull.Store(true)
		time.Sleep(45 * time.Second)
		found := fetch[struct{ Entries []struct{ Node string } }](t, status.Handler(w.controller()), "/search.json?q=fails+its+health+check")
		assert.Equal(t, []struct{ Node string }{{"db-0"}, {"db-10"}}, found.Entries)
	})
}

func TestAFailedSetupIsNotCalledAnExitOfTheCommand(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("install", fails)
		w.settle(groups{"db": servers(1, "v1")})
		page := status.Handler(w.controller())
		db := withSetup(servers(1, "v1"), "install")
		db.Machines.Shape.Image = "new"
		w.apply(groups{"db": db})
		time.Sleep(20 * time.Minute)
		said := w.conditionOf("db").Message + strings.Join(fetch[shown](t, page, "/status.json").eventTexts(), "\n")
		assert.Contains(t, said, "its setup has exited three times")
		assert.NotRegexp(t, `command (of \S+ )?has exited`, said)
	})
}
