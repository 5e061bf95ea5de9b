// This file tests the color of the page and its remedies in an outage, and that planned work is not taken for one.

package deploys

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/status"
)

// attention has the parts of status.json that say what a person should do.
type attention struct {
	Badge     struct{ Urgency int }
	Attention []line
}

type line struct {
	Group    provisioning.NodeGroupID
	Text     string
	Remedies []condition.Remedy
}

func attentionOf(t *testing.T, page http.Handler) attention {
	return fetch[attention](t, page, "/status.json?fresh")
}

func (a attention) actionsFor(group provisioning.NodeGroupID) (all []string) {
	for _, l := range a.Attention {
		for _, r := range l.Remedies {
			if l.Group == group {
				all = append(all, r.Action)
			}
		}
	}
	return all
}

// watch checks the color of the badge every other second.
func watch(t *testing.T, page http.Handler, d time.Duration, colors ...int) {
	t.Helper()
	for began := time.Now(); time.Since(began) < d; time.Sleep(2 * time.Second) {
		a := attentionOf(t, page)
		require.Contains(t, colors, a.Badge.Urgency, "after %v: %+v", time.Since(began), a.Attention)
	}
}

func TestAnOutageStaysRedThroughReplacements(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.settle(groups{"db": servers(1, "v1"), "app": users(3, "app")})
		page := status.Handler(w.controller())
		w.checksFail.Store(true)
		watch(t, page, 45*time.Second, blue, amber)
		time.Sleep(30 * time.Second)
		watch(t, page, time.Minute, red)
		for _, p := range slices.Concat(w.started("v1")[:1], w.started("app")[:3]) {
			w.preempt(p)
		}
		watch(t, page, 40*time.Minute, red)
		require.Greater(t, w.machinesThatRan("v1"), 1)

		w.checksFail.Store(false)
		w.wait()
		watch(t, page, time.Minute, blue, amber)
	})
}

func TestAnOutageStaysRedThroughARestartOfTheService(t *testing.T) {
	for name, kind := range map[string]members.Group{"servers": clusterworld.Plain, "a quorum": clusterworld.Quorum} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.settle(groups{"db": group(3, "v1", kind)})
				w.checksFail.Store(true)
				time.Sleep(2 * time.Minute)
				w.Start()
				time.Sleep(time.Second)
				watch(t, status.Handler(w.controller()), 3*time.Minute, red)
			})
		})
	}
}

func TestANewQuorumWhoseChecksAllFailIsRed(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.checksFail.Store(true)
		w.apply(groups{"db": group(3, "v1", clusterworld.Quorum)})
		w.awaitStart("v1", 3, 5*time.Minute)
		page := status.Handler(w.controller())
		watch(t, page, 45*time.Second, blue, amber)
		time.Sleep(30 * time.Second)
		watch(t, page, 20*time.Minute, red)
	})
}

func TestPlannedWorkIsNoOutage(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("slow", w.warmsUp(3*time.Minute))
		all := groups{"db": servers(2, "slow"), "app": users(2, "app")}
		w.apply(all)
		time.Sleep(time.Second)
		page := status.Handler(w.controller())
		watch(t, page, 10*time.Minute, blue)

		w.Start()
		time.Sleep(time.Second)
		page = status.Handler(w.controller())
		watch(t, page, 2*time.Minute, blue)

		w.settle(groups{"db": servers(0, "slow"), "app": users(0, "app")})
		w.apply(all)
		time.Sleep(time.Second)
		watch(t, status.Handler(w.controller()), 10*time.Minute, blue)
	})
}

func TestAGroupThatWaitsForAQuorumShowsNoneOfItsRemedies(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("app", func(ctx context.Context, p *process) bool {
			for !w.checksFail.Load() && takes(time.Second)(ctx, p) {
			}
			return false
		})
		w.settle(groups{"db": group(3, "v1", clusterworld.Quorum), "app": users(1, "app")})
		page := status.Handler(w.controller())
		w.checksFail.Store(true)
		for range 20 {
			time.Sleep(10 * time.Second)
			attentionOf(t, page)
		}
		a := attentionOf(t, page)
		require.Contains(t, a.actionsFor("db"), "Erase")
		require.Empty(t, a.actionsFor("app"))
		require.True(t, slices.ContainsFunc(a.Attention, func(l line) bool {
			return l.Group == "app" && strings.Contains(l.Text, "waits for db")
		}), a.Attention)
	})
}

func TestATaskThatRestartsIsAmber(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("train", func(ctx context.Context, p *process) bool { return !takes(time.Minute)(ctx, p) })
		task := group(1, "train", members.Group{Task: &members.Task{MaxDuration: -1, MaxRestarts: 10}})
		task.Members.Program.Health = nil
		w.apply(groups{"job": task})
		w.awaitStart("train", 1, 5*time.Minute)
		page := status.Handler(w.controller())
		watch(t, page, 50*time.Second, blue)
		w.awaitStart("train", 2, 5*time.Minute)
		watch(t, page, 3*time.Minute, amber)
		require.Contains(t, attentionOf(t, page).actionsFor("job"), "ReadLogs")
	})
}

func TestThePageBlamesTheNetworkIfAllMachinesFallSilent(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.settle(groups{"db": servers(3, "v1"), "web": servers(3, "v1")})
		page := status.Handler(w.controller())
		w.Cut(func(provisioning.ExternalKey) bool { return true })
		time.Sleep(3 * time.Minute)
		a := attentionOf(t, page)
		require.Equal(t, condition.ServiceOutage, w.conditionOf("db").Reason)
		require.Equal(t, red, a.Badge.Urgency)
		require.Equal(t, []string{"CheckNetwork"}, a.actionsFor(""), a.Attention)
	})
}
