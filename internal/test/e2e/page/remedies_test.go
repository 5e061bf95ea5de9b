//go:build chromium

// This file checks how the page shows why something waits, and what to do about it.

package page

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/action"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/status"
)

func TestThePanelListsTheWaitsOfASlot(t *testing.T) {
	_, _, b := openWithHungSlot(t)
	find(b, "w-1", "w-1")
	b.Sees(`/^It waits for the answer to a call, at most \d+\s(s|min) more. Call/.test(byId('slot-waits').innerText)`)

	fake := fakebackend.New(fakebackend.Config{})
	fake.Script("gpu-0", provisioning.CreateLease, fakebackend.Repeat(100, fakebackend.OutOfCapacity())...)
	c, server := start(t, fake, allActions, group("gpu", 1))
	b.Go(server.URL)
	find(b, "gpu-0", "gpu-0")
	shows(b, "slot-waits", "It waits for the provider to have a machine")
	require.NoError(t, c.Pause(t.Context()))
	b.Sees(`/^It waits for the end of the pause. Paused/.test(byId('slot-waits').innerText)`)
	pictures(b, "waits")
}

// remedyOf returns a JavaScript expression for the first remedy that has a button.
func remedyOf(route string) string {
	return fmt.Sprintf("byId('attention').querySelector('.remedy:has([data-action=%s])').innerText.replace(/\\s+/g, ' ')", route)
}

func TestARemedyHasItsButton(t *testing.T) {
	c, _, b := openWithHungSlot(t)
	for name := range strings.SplitSeq(b.Text("Object.keys(remedyButtons)"), ",") {
		require.Equal(t, name, reasons.For(action.Action(name))[0].Action, "the page has a button for an action that does not exist")
	}

	require.NoError(t, c.Pause(t.Context()))
	b.Sees(remedyOf("resume") + " === 'To do: resume the paused cluster Resume'")
	press(b, "#attention", "resume")
	shows(b, "preview", "Machines are rented again")
	confirm(b)
	require.False(t, c.Status().Paused)

	readOnly := httptest.NewServer(status.Handler(c))
	defer readOnly.Close()
	require.NoError(t, c.Pause(t.Context()))
	b.Go(readOnly.URL)
	shows(b, "attention", "To do: resume the paused cluster")
	require.Equal(t, "null", b.Text("document.querySelector('[data-action]')"))
}

// The drain of a single database gets no turn. Each of its remedies is listed, and the last one erases the disk.
func TestALastResortIsMarkedAndHasAPreview(t *testing.T) {
	var stuck scene
	inVirtualTime(t, []members.Group{{ID: "db", Membership: members.Quorum}}, []provisioning.NodeGroupSpec{group("db", 1)},
		func(c *provisioning.Controller, _ *site, page http.Handler) {
			time.Sleep(5 * time.Minute)
			require.NoError(t, c.Retire(context.Background(), c.Billed()[0].Key, "a new kernel"))
			time.Sleep(15 * time.Minute)
			stuck = recordScene(page, "/preview.json?action=end-drain&id=db-0&count=&force=", "/preview.json?action=retry&id=db&count=")
		})
	b := browser.Open(t, "about:blank")
	view(b, stuck)
	require.Regexp(t, "^Or else: .* Retry$", b.Text(remedyOf("retry")))
	require.Regexp(t, "^As a last resort: .*erases its disk Give up$", b.Text(remedyOf("end-drain")))
	pictures(b, "remedies")

	press(b, "#attention", "retry")
	shows(b, "preview", "The drain of db-0 is taken back")
	b.Press(kb.Escape)
	b.Sees("!byId('action').open")
	b.Text("byId('attention').querySelector('[data-action=end-drain]').focus()")
	b.Press(kb.Enter)
	shows(b, "warning", "its data may have no other copy")
	require.Equal(t, "null", b.Text("chosen"), "a button does not open the panel of its line")
}
