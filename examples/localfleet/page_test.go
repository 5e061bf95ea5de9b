//go:build chromium && linux

package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/examples/localfleet/cli"
	"github.com/swactor/provisioning/examples/localfleet/internal/browser"
)

// The page shows real machines: they start, one is killed, and it is replaced.
func TestPageOfARealFleet(t *testing.T) {
	p := newPlace(t, "")
	gate := filepath.Join(filepath.Dir(p.shape), "gate") // created after the first checks of the page
	p.write(update(trainers, fmt.Sprintf("- {groupId: worker, count: 4, shape: {image: \"worker:v1\"}, boot: {verifyCommands: [%q]}}\n",
		"until test -e "+gate+"; do sleep 0.1; done")))
	c := p.up("-http", "127.0.0.1:0")
	text, _ := c.output()
	b := browser.Open(t, regexp.MustCompile(`page at (http://\S+)`).FindStringSubmatch(text)[1])
	b.Sees(`document.querySelectorAll('.cells i.booting').length === 4`)
	b.Sees(`document.getElementById('counts').textContent === '2 of 6 ready, 6 billed'`)
	b.Picture("real-1-rising")
	require.NoError(t, os.WriteFile(gate, nil, 0o600))
	b.Sees(`document.querySelectorAll('.cells i.ready').length === 6`)
	b.Sees(`document.getElementById('state').textContent === 'converged'`)
	b.Picture("real-2-converged")

	pid := slices.Min(slices.Collect(maps.Keys(p.machines())))
	require.NoError(t, syscall.Kill(-pid, syscall.SIGKILL))
	died := fmt.Sprintf("process %d of the machine is gone", pid)
	events := `document.getElementById('events').textContent`
	// The next inventory may find the dead machine before its own watcher does.
	b.Sees(events + `.includes(` + strconv.Quote(died) + `) || ` + events + `.includes('the provider lists it as dead')`)
	b.Picture("real-3-healing")
	b.Sees(`data.events.some(e => e.text.startsWith('Ready') && e.text.endsWith('#7'))`)
	b.Sees(`document.getElementById('state').textContent === 'converged'`)
	require.NotContains(t, p.machines(), pid)
	require.Len(t, p.machines(), 6)

	p.ok("teardown")
	require.Equal(t, cli.ExitOK, c.end())
	b.Sees(`document.getElementById('state').textContent === 'connection lost'`)
	b.Picture("real-4-lost")
}
