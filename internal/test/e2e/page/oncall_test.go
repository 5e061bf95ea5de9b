//go:build chromium

package page

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/status"
)

func allActions(c *provisioning.Controller) http.Handler {
	return status.HandlerWith(c, ^status.Actions(0))
}

// shows waits until an element has a visible text.
func shows(b *browser.Tab, id, text string) {
	b.T.Helper()
	b.Sees(fmt.Sprintf("byId(%q).checkVisibility() && byId(%[1]q).innerText.includes(%q)", id, text))
}

// press waits for the button of an action in a part of the page, and clicks it.
func press(b *browser.Tab, part, action string) {
	b.T.Helper()
	b.Sees(fmt.Sprintf("(document.querySelector('%s [data-action=%s]:not([hidden])').click(), true)", part, action))
}

// propose opens the preview of an action, and waits for a text in it.
func propose(b *browser.Tab, action, text string) {
	b.T.Helper()
	press(b, "main", action)
	shows(b, "preview", text)
}

func confirm(b *browser.Tab) {
	b.T.Helper()
	b.Text("byId('confirm').click()")
	b.Sees("!byId('action').open")
}

func act(b *browser.Tab, action, text string) {
	b.T.Helper()
	propose(b, action, text)
	confirm(b)
}

// find searches for a text and waits until the page shows a slot.
func find(b *browser.Tab, text, slot string) {
	b.T.Helper()
	b.Text(fmt.Sprintf("byId('search').value = %q, byId('search').dispatchEvent(new KeyboardEvent('keydown', {key: 'Enter'}))", text))
	b.Sees(fmt.Sprintf("byId('slot-name').textContent === %q", slot))
}

// An operator meets a halted rollout, sold-out slots, a busy node and a stranger, and
// deals with them on a phone.
func TestPageOnCall(t *testing.T) {
	for _, size := range []int{10, 2000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			fake := fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
				switch {
				case c.Kind != provisioning.CreateLease:
				case c.Spec.Shape.Image == "typo":
					return fakebackend.InvalidSpec()
				case c.Spec.GroupID == "gpu" && c.Spec.Index > 1:
					return fakebackend.OutOfCapacity()
				}
				return c.Outcome
			}})
			stranger, store, worker := fake.Add(provisioning.ExternalKey{}), new(fakebackend.Store), group("worker", size-4)
			worker.Rollout = provisioning.Rollout{Surge: 1, HaltAfter: 1}
			c, server := startWith(t, fake, allActions, provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: fake}, Store: store,
				SettleTime: time.Second, InventoryInterval: time.Second, // a stranger is reported once it has settled
				Shape: provisioning.ClusterShape{RunID: "test", Groups: []provisioning.NodeGroupSpec{worker, group("gpu", 4)}}})
			b := browser.Open(t, server.URL)
			picture := func(name string) {
				b.Sees("document.documentElement.scrollWidth <= innerWidth")
				b.Picture(fmt.Sprint(name, "-", size))
			}
			b.Resize(1280, 800)
			b.Sees(fmt.Sprint(cells(".ready"), " === ", size-2))
			busy := c.Billed()[0]
			job, err := fake.StartJob(busy.Key, time.Hour)
			require.NoError(t, err)
			require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("worker").Shape.Image = "typo" }))
			b.Sees(stateIs + "'rollout halted' && byId('state').dataset.urgency === '2'")
			shows(b, "attention", "2 sold out")
			shows(b, "forgotten", string(stranger.Lease))
			find(b, string(busy.Lease), "gpu-0")
			shows(b, "slot-facts", "gpu-0.test")
			act(b, "retire", string(busy.Lease))
			shows(b, "attention", "1 draining")
			shows(b, "slot-facts", "it was retired")
			require.NotRegexp(t, `Dormant|Destroyed|await-|\d like`, b.Text("document.body.innerText"))
			picture("desktop")

			b.Resize(390, 800)
			b.Go(server.URL)
			b.Sees("document.querySelector('.member').offsetHeight >= 24 && [...document.querySelectorAll('.cells > i:first-child')].every(i => i.offsetWidth >= 24) && byId('attention').getBoundingClientRect().top < 250")
			picture("phone")
			b.Go(server.URL + "?q=draining")
			shows(b, "matches", "gpu-0")
			b.Text("byId('matches').firstChild.click()")
			shows(b, "slot-state", "draining")
			picture("slot")
			propose(b, "end-drain", "destroys 1 machine")
			picture("preview")
			require.Equal(t, 1, fake.LiveKey(busy.Key))
			confirm(b)
			shows(b, "slot-state", "ready")
			require.Equal(t, fakebackend.JobKilled, job.State())

			act(b, "roll-back", "no machine")
			require.Equal(t, "worker:v1", c.Shape().Group("worker").Shape.Image)
			propose(b, "resize", "from 4 to 4")
			b.Text("byId('size').value = 2, byId('size').dispatchEvent(new Event('input'))")
			shows(b, "preview", "from 4 to 2")
			confirm(b)
			act(b, "pause-all", "no machine")
			b.Sees(stateIs + "'paused'")

			propose(b, "resume", "no machine")
			require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("gpu").Count = 0 }))
			b.Text("byId('confirm').click()")
			shows(b, "refused", "nothing was done")
			shows(b, "preview", "destroys 2 machines")
			require.Equal(t, size-1, fake.LiveTotal())

			store.Fail(errors.New("disk full"))
			defer store.Fail(nil)
			b.Text("byId('confirm').click()")
			shows(b, "refused", "disk full")
			shows(b, "state", "store fails")
		})
	}
}

func TestPageShowsJobsAndSpend(t *testing.T) {
	jobs, err := pool.New(pool.Config{Group: "w", Max: 1, MaxJobTime: time.Hour})
	require.NoError(t, err)
	fake, g := fakebackend.New(fakebackend.Config{}), group("w", 0)
	g.Capacity.Alternatives = []provisioning.Alternative{{Name: "on-demand", PricePerHour: 1.5}}
	_, server := startWith(t, fake, allActions, jobs.Configure(provisioning.ControllerConfig{Backend: fake,
		Shape: provisioning.ClusterShape{MaxSpendPerHour: 2, Groups: []provisioning.NodeGroupSpec{g}}}))
	_, err = jobs.Acquire(t.Context(), "build")
	require.NoError(t, err)
	b := browser.Open(t, server.URL)
	shows(b, "groups", "Jobs: 1 running")
	shows(b, "groups", "on-demand: 1")
	shows(b, "counts", "spends 1.50/h of at most 2.00/h")
	find(b, "price>1 1.50", "w-0")
	shows(b, "slot-facts", "1.50/h")
}
