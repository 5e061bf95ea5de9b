//go:build chromium

// This file checks how the page shows why something waits, and what to do about it.

package page

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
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
