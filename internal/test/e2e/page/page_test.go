//go:build chromium

package page

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/status"
)

// start runs a cluster with a fake provider until the test ends.
func start(t *testing.T, fake *fakebackend.Backend, page func(*provisioning.Controller) http.Handler, groups ...provisioning.NodeGroupSpec) (*provisioning.Controller, *httptest.Server) {
	return startWith(t, fake, page, provisioning.ControllerConfig{
		Backend: fake, Shape: provisioning.ClusterShape{RunID: "test", Generation: 1, Groups: groups}})
}

func startWith(t *testing.T, fake *fakebackend.Backend, page func(*provisioning.Controller) http.Handler, config provisioning.ControllerConfig) (*provisioning.Controller, *httptest.Server) {
	controller, err := provisioning.NewController(config)
	require.NoError(t, err)
	server := httptest.NewServer(page(controller))
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- controller.Run(ctx) }()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
		stop()
		require.NoError(t, <-ended)
		fake.Close()
		_, err := controller.Close(context.Background())
		require.NoError(t, err)
	})
	return controller, server
}

// lose reports the loss of a node.
func lose(t *testing.T, c *provisioning.Controller, id provisioning.LogicalNodeID, reason string) {
	t.Helper()
	node, ok := c.Driver().Node(id)
	require.True(t, ok)
	require.True(t, c.Lost(provisioning.ExternalKey{Run: "test", Node: id, Attempt: node.Attempt}.Token(), reason))
}

func group(id provisioning.NodeGroupID, count int) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{GroupID: id, Count: count, Provider: "cloud",
		Shape: provisioning.NodeShape{Image: "worker:v1", InstanceType: "m7.large", Zone: "north-1a"}}
}

// cells returns a JavaScript expression for the number of cells that match.
func cells(selector string) string {
	return fmt.Sprintf("document.querySelectorAll('.cells i%s').length", selector)
}

const stateIs = "document.getElementById('state').textContent === "

// The page shows 10,000 slots, finds and explains one, and follows it while it is
// replaced. It also shows a larger cluster without a reload.
func TestPageShowsTenThousandSlots(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	controller, server := start(t, fake, status.Handler, group("big", 9_000), group("small", 1_000))
	require.NoError(t, controller.WaitConverged(t.Context(), 1))
	b := browser.Open(t, server.URL)
	b.Sees(cells(".ready") + " === 10000")
	b.Sees(stateIs + "'converged'")
	t.Logf("the first view took %s ms", b.Text("Math.round(performance.getEntriesByName('shown')[0].startTime)"))

	fake.Script("small-7", provisioning.CreateLease, fakebackend.Hang())
	b.Text(`document.getElementById('search').value = 'small-7', document.getElementById('search')
		.dispatchEvent(new KeyboardEvent('keydown', {key: 'Enter'}))`)
	b.Sees(`document.getElementById('slot-text').textContent.startsWith('small-7: ready')`)
	b.Sees(cells(":not(.other)") + " === 111") // small-7, small-70 to 79, and small-700 to 799
	lose(t, controller, "small-7", "killed by the test")
	b.Sees(cells(".renting.chosen") + " === 1")
	b.Sees(`document.getElementById('slot-text').textContent.match(/more at most for call .* to create the machine/) !== null`)
	b.Sees(`document.getElementById('events').textContent.includes('killed by the test')`)
	b.Sees(`document.getElementById('attention').textContent.includes('small-7: waiting')`)
	require.NoError(t, fake.Release("small-7", provisioning.CreateLease, fakebackend.OK()))
	b.Sees(cells(".ready") + " === 10000")
	b.Text(`document.getElementById('search').value = '', ` + strings.Replace(cells(""), ".length", "[8999].click()", 1))
	b.Sees(`document.getElementById('slot-text').textContent.startsWith('big-8999: ready')`)

	require.NoError(t, controller.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("small").Count = 500 }))
	b.Sees(cells(".ready") + " === 9500")
	largest, err := strconv.Atoi(b.Text(`Math.max(...performance.getEntriesByType('resource').filter(e => e.name.endsWith('status.json')).map(e => e.encodedBodySize))`))
	require.NoError(t, err)
	t.Logf("the largest update had %d bytes", largest)
	require.Positive(t, largest)
	require.Less(t, largest, 100_000)
}

// Texts of providers, agents and shapes are shown as text.
func TestPageShowsMarkupAsText(t *testing.T) {
	const name = `<img src=x onerror=window.taken=1><script>window.taken=1`
	g := group(name, 1)
	g.Shape.Image = `"><svg onload=window.taken=1>`
	controller, server := start(t, fakebackend.New(fakebackend.Config{}), status.Handler, g, group("__proto__", 1), group("constructor", 1))
	b := browser.Open(t, server.URL)
	require.NoError(t, controller.WaitConverged(t.Context(), 1))
	slot := provisioning.NewLogicalNodeID(name, 0)
	lose(t, controller, slot, `<img src=x onerror=window.taken=1>`)
	b.Sees(cells("") + " === 3")
	b.Sees(`document.getElementById('events').textContent.includes('<img src=x onerror=window.taken=1>')`)
	for _, id := range []string{string(slot), "__proto__-0", "constructor-0"} {
		b.Text(fmt.Sprintf(`[...document.querySelectorAll('.cells i')].find(e => e.parentNode.dataset.group + '-0' === %q).click()`, id))
		b.Sees(fmt.Sprintf(`document.getElementById('slot-name').textContent === %q`, id))
		b.Sees(fmt.Sprintf(`document.getElementById('slot-text').textContent.startsWith(%q)`, id+": "))
	}
	b.Picture("markup")
	require.Equal(t, "undefined", b.Text("window.taken"))
	require.Equal(t, "0", b.Text(`document.querySelectorAll('main img, main svg svg, main script').length`))

	// The content policy blocks injected scripts and markup.
	require.Equal(t, "blocked undefined", b.Text(`(() => {
		try {
			document.body.innerHTML = '<img src=x onerror=window.taken=1>';
			return 'allowed';
		} catch { return 'blocked ' + window.taken; }
	})()`))
}

// The buttons change the cluster after a confirmation.
func TestPageWithActions(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	withActions := func(c *provisioning.Controller) http.Handler {
		return status.HandlerWith(c, status.Pause|status.Resume|status.Replace|status.Retry)
	}
	_, server := start(t, fake, withActions, group("w", 2))
	b := browser.Open(t, server.URL)
	b.Sees(stateIs + "'converged'")
	require.Equal(t, "Pause", b.Text("byId('buttons').innerText"))
	act(b, "pause", "no machine")
	b.Sees(stateIs + "'paused'")
	act(b, "resume", "no machine")
	b.Sees(stateIs + "'converged'")
	b.Text("document.querySelectorAll('.cells i')[1].click()")
	act(b, "replace", "w-1.test")
	b.Sees(`document.getElementById('events').textContent.includes('requested by an operator')`)
	require.Eventually(t, func() bool { return fake.Created("w-1") == 2 }, 20*time.Second, time.Millisecond)
	require.Equal(t, 1, fake.Created("w-0"))
}

// The page shows a lost connection and recovers when the controller is back.
func TestPageSurvivesALostConnection(t *testing.T) {
	var cut atomic.Bool
	_, server := start(t, fakebackend.New(fakebackend.Config{}), func(c *provisioning.Controller) http.Handler {
		page := status.Handler(c)
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if cut.Load() {
				panic(http.ErrAbortHandler)
			}
			page.ServeHTTP(w, r)
		})
	}, group("w", 1))
	b := browser.Open(t, server.URL)
	b.Sees(stateIs + "'converged'")
	cut.Store(true)
	b.Sees(stateIs + "'connection lost'")
	cut.Store(false)
	b.Sees(stateIs + "'converged'")
}

// The page shows a rollout while some nodes fail. This is the picture in the docs:
// make screenshot.
func TestPageShowsARollout(t *testing.T) {
	worker, trainer, gpu := group("worker", 400), group("trainer", 240), group("gpu", 60)
	worker.Rollout = provisioning.Rollout{Surge: 30, HaltAfter: 50}
	worker.Capacity.Alternatives = []provisioning.Alternative{{Name: "on-demand", PricePerHour: 0.12}}
	fake := fakebackend.New(fakebackend.Config{})
	for i := range 9 {
		fake.Script(provisioning.NewLogicalNodeID("gpu", 51+i), provisioning.CreateLease, fakebackend.Repeat(100, fakebackend.OutOfCapacity())...)
	}
	b := browser.Open(t, "about:blank")
	controller, server := start(t, fake, allActions, worker, trainer, gpu)
	b.Go(server.URL)
	for _, count := range []int{700, 1100} { // the chart shows each step
		ready := controller.Shape().Group("worker").Count + 291
		b.Sees(fmt.Sprintf("data.history.some(p => p[4] === %d)", ready))
		require.NoError(t, controller.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("worker").Count = count }))
	}
	b.Sees(cells(".ready") + " === 1391")
	for i := range 1130 {
		if i%13 == 0 {
			fake.Script(provisioning.NewLogicalNodeID("worker", i), provisioning.CreateLease, fakebackend.Hang())
		}
	}
	require.NoError(t, controller.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("worker").Shape.Image = "worker:v2" }))
	b.Sees(cells(".renting") + " >= 30")
	b.Sees(`document.getElementById('groups').textContent.includes('rollout for')`)
	b.Sees(`document.getElementById('attention').textContent.includes('out of capacity')`)
	b.Sees("(([time, desired, billed, up, ready]) => up > ready)(data.history.at(-1))")
	find(b, "worker-700.test", "worker-700")
	b.Text("byId('search').value = '', search()")
	b.Sees(cells(".other") + " === 0")
	b.Picture("status")
}

// The cells of a large group have labels and take the keyboard, and a search outlasts a reload of the page.
func TestPageServesTheKeyboardAndKeepsItsSearch(t *testing.T) {
	_, server := start(t, fakebackend.New(fakebackend.Config{}), status.Handler, group("w", 40))
	b := browser.Open(t, server.URL)
	b.Sees(cells(".ready") + " === 40")
	require.Equal(t, "1", b.Text(cells(`[tabindex="0"]`)))
	b.Text(`document.querySelector('.cells i[tabindex="0"]').focus()`)
	b.Press(kb.End)
	b.Press(kb.ArrowLeft)
	require.Equal(t, "button w-38: ready", b.Text("document.activeElement.role + ' ' + document.activeElement.title"))
	b.Press(kb.Enter)
	shows(b, "slot-name", "w-38")

	find(b, "w-17", "w-17")
	b.Go(b.Text("location.href"))
	shows(b, "found", "1 found")
	require.Equal(t, "w-17", b.Text("byId('search').value"))
}
