//go:build chromium

// This file uses the page with a keyboard, with a thumb, and with weak eyes.

package page

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
)

// pictures checks that the page fits a desktop and a phone, and saves a screenshot of each.
func pictures(b *browser.Tab, name string) {
	b.T.Helper()
	for _, width := range []int64{390, 1280} {
		b.Resize(width, 800)
		b.Sees("document.documentElement.scrollWidth <= innerWidth")
		b.Picture(fmt.Sprint(name, "-", width))
	}
}

// openWithHungSlot shows two slots. The line of attention about w-1 has a countdown.
func openWithHungSlot(t *testing.T) (*provisioning.Controller, *fakebackend.Backend, *browser.Tab) {
	b, fake := browser.Open(t, "about:blank"), fakebackend.New(fakebackend.Config{})
	fake.Script("w-1", provisioning.CreateLease, fakebackend.Hang())
	c, server := start(t, fake, allActions, group("w", 2))
	b.Go(server.URL)
	shows(b, "attention", "w-1")
	return c, fake, b
}

func TestTheFocusOutlastsRefreshes(t *testing.T) {
	c, fake, b := openWithHungSlot(t)
	keepsFocus := func(list, node string, change func()) {
		t.Helper()
		b.Sees(fmt.Sprintf("window.line = byId(%q).querySelector('li[data-node=%q]')", list, node))
		b.Text(fmt.Sprintf("line.focus(), window.before = byId(%q).innerText", list))
		change()
		b.Sees(fmt.Sprintf("byId(%q).innerText !== before", list))
		require.Equal(t, "true "+node, b.Text("(document.activeElement === line) + ' ' + line.dataset.node"))
	}
	keepsFocus("attention", "w-1", func() { require.NoError(t, c.Pause(t.Context())) }) // which adds a line above
	keepsFocus("events", "w-0", func() { require.NoError(t, c.Resume(t.Context())) })

	b.Sees("window.line = byId('attention').querySelector('li[data-node=w-1]')")
	b.Text("line.focus()")
	require.NoError(t, fake.Release("w-1", provisioning.CreateLease, fakebackend.OK()))
	shows(b, "attention", "Nothing")
	require.Equal(t, "true", b.Text("document.activeElement === byId('attention').parentNode"), "its section takes the focus of a line that goes")
}

func TestThePanelTakesTheFocusAndGivesItBack(t *testing.T) {
	_, _, b := openWithHungSlot(t)
	for _, opener := range []string{"#attention li[data-node]", ".member"} {
		b.Text(fmt.Sprintf("window.opened = document.querySelector(%q), opened.focus()", opener))
		b.Press(kb.Enter)
		b.Sees("document.activeElement === byId('slot')")

		b.Text("byId('slot').querySelector('[data-action=retire]').focus()")
		b.Press(kb.Enter)
		shows(b, "preview", "gives its machine back")
		b.Press(kb.Escape)
		b.Sees("!byId('action').open && !byId('slot').hidden && document.activeElement.dataset.action === 'retire'")

		b.Press(kb.Escape)
		b.Sees("byId('slot').hidden && document.activeElement === opened")
	}
}

// contrastOfBadge is the ratio of WCAG 2.
const contrastOfBadge = `(() => {
	const linear = c => c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4;
	const luminance = color => color.match(/[\d.]+/g).slice(0, 3).reduce((sum, c, i) => sum + linear(c / 255) * [0.2126, 0.7152, 0.0722][i], 0.05);
	const style = getComputedStyle(byId('state')), ratio = luminance(style.color) / luminance(style.backgroundColor);
	return Math.max(ratio, 1 / ratio);
})()`

func TestEachBadgeHasEnoughContrast(t *testing.T) {
	_, _, b := openWithHungSlot(t)
	for _, scheme := range []string{"light", "dark"} {
		b.Prefer(scheme)
		for text, urgency := range map[string]int{"converged": 0, "converging": 0, "needs attention": 1, "paused": 2} {
			var contrast float64
			_, err := fmt.Sscan(b.Text(fmt.Sprintf("(showBadge({text: %q, urgency: %d}), %s)", text, urgency, contrastOfBadge)), &contrast)
			require.NoError(t, err)
			require.GreaterOrEqual(t, contrast, 4.5, "%s on %s", text, scheme)
		}
	}
}

func TestAPhoneHasButtonsForAThumb(t *testing.T) {
	_, _, b := openWithHungSlot(t)
	b.Resize(390, 800)
	find(b, "w-0", "w-0")
	propose(b, "retire", "gives its machine back")
	const heights = "[...document.querySelectorAll('button, input, summary, li[data-node]')].filter(e => e.checkVisibility()).map(e => e.offsetHeight)"
	require.Equal(t, "44", b.Text("Math.min(..."+heights+")"))
}
