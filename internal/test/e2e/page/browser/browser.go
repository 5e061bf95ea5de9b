//go:build chromium

// Package browser tests web pages with a headless Chromium.
package browser

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

// patience is how long a page may take to show something.
const patience = time.Minute

// Tab is a tab of its own browser. Its methods fail the test on errors.
type Tab struct {
	T   *testing.T
	ctx context.Context // of the browser
}

// Open opens a page in a new browser, which is closed at the end of the test.
// The test fails if Chromium is missing or a script of the page throws an
// exception.
func Open(t *testing.T, url string) *Tab {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.UserDataDir(t.TempDir()),
		chromedp.Env("TMPDIR="+t.TempDir()), // the browser is killed and leaves its files
		chromedp.NoSandbox,                  // required as root
		chromedp.DisableGPU,
		chromedp.Flag("disable-quic", true),
		chromedp.Flag("disable-component-update", true),
		chromedp.WindowSize(1400, 900),
	)
	ctx, closeBrowser := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, closeTab := chromedp.NewContext(ctx)
	t.Cleanup(func() {
		closeTab()
		closeBrowser()
	})
	// The first call starts the browser, which runs until its context ends.
	require.NoError(t, chromedp.Do(ctx, chromedp.Navigate("about:blank")))
	require.NoError(t, chromedp.Listen(ctx, func(event any) {
		if e, ok := event.(*runtime.EventExceptionThrown); ok {
			t.Errorf("the page threw %+v", e.ExceptionDetails)
		}
	}))
	b := &Tab{T: t, ctx: ctx}
	b.Go(url)
	return b
}

// Go loads another page.
func (b *Tab) Go(url string) {
	b.T.Helper()
	in(b, chromedp.Navigate(url))
}

// Resize sets the size of the viewport in CSS pixels.
func (b *Tab) Resize(width, height int64) {
	b.T.Helper()
	in(b, chromedp.EmulateViewport(width, height))
}

// Prefer sets the color scheme of the user, which is "light" or "dark".
func (b *Tab) Prefer(scheme string) {
	b.T.Helper()
	features := []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: features})
	require.NoError(b.T, err)
}

// Press sends a key of package kb to the element that has the focus, as a keyboard does.
func (b *Tab) Press(key string) {
	b.T.Helper()
	in(b, chromedp.KeyEvent(key))
}

// in runs an action in the page.
func in[T any](b *Tab, action chromedp.Action[T]) T {
	b.T.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	value, err := chromedp.Run(ctx, action)
	require.NoError(b.T, err)
	return value
}

// Text returns the value of a JavaScript expression as text.
func (b *Tab) Text(expression string) string {
	b.T.Helper()
	return in(b, chromedp.Evaluate[string]("String("+expression+")"))
}

// Sees waits until a JavaScript expression is true in the page. An exception
// counts as false. Polling from outside works even if the page forbids other
// scripts.
func (b *Tab) Sees(expression string) {
	b.T.Helper()
	for deadline := time.Now().Add(patience); ; {
		if in(b, chromedp.Evaluate[bool]("(() => { try { return Boolean("+expression+") } catch { return false } })()")) {
			return
		}
		if time.Now().After(deadline) {
			require.Fail(b.T, "the page never shows "+expression, "but:\n%s", b.Text("document.body.innerText"))
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// Picture saves a screenshot if SCREENSHOTS names a directory.
func (b *Tab) Picture(name string) {
	b.T.Helper()
	if dir := os.Getenv("SCREENSHOTS"); dir != "" {
		require.NoError(b.T, os.WriteFile(filepath.Join(dir, name+".png"), in(b, chromedp.FullScreenshot(100)), 0o600))
	}
}
