// This file checks what happens to the reserve while no loop runs.

package reserve_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

// The calls of a Run go on after it has returned, so its list may show a machine that the next Run has stopped.
func TestAListOfAnEarlierRunEndsNoStoppedMachine(t *testing.T) {
	eachTenant(t, settings{max: 5, reserve: 2, listTime: 4 * time.Minute}, func(t *testing.T, settings settings) {
		w := newWorld(t, settings, 1)
		s := w.newProcess()
		var err error
		s.c, err = p.NewController(s.Configure(p.ControllerConfig{Backend: s, InventoryInterval: time.Hour,
			Shape: p.ClusterShape{RunID: "r", Groups: []p.NodeGroupSpec{w.group}}}))
		require.NoError(t, err)
		w.now.Store(s)
		first, cancel := context.WithTimeout(s.ctx, 5*time.Second)
		defer cancel()
		require.NoError(t, s.c.Run(first))
		go s.c.Run(s.ctx)

		time.Sleep(w.listTime - 10*time.Second)
		_, before := w.census()
		require.Len(t, before, 2, "machines that are stopped before the list is read")
		time.Sleep(10 * time.Minute)
		_, after := w.census()
		assert.ElementsMatch(t, before, after)
		w.tearDown()
	})
}
