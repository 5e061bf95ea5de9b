package agents_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

func TestTheNamesOfARemovedGroupStayClosedAfterARestart(t *testing.T) {
	withNames(t, agents.Config{Max: 2}, func(w *namer) {
		require.NoError(w.t, w.Controller().Update(w.t.Context(), func(shape *p.ClusterShape) { shape.Groups = nil }))
		w.run(time.Minute)
		w.start()
		for range 30 {
			require.True(w.t, w.supply.Final)
			w.run(10 * time.Second)
		}
		w.setImage("v1")
		w.run(time.Minute)
		assert.False(w.t, w.supply.Final)
	})
}

// A service may call SetGroup only after Run, and Final would hand back the jobs that wait for it.
func TestAGroupThatIsSetLateIsNotFinalAtOnce(t *testing.T) {
	withNames(t, agents.Config{Max: 2}, func(w *namer) {
		require.NoError(w.t, w.Controller().Update(w.t.Context(), func(shape *p.ClusterShape) { shape.Groups = nil }))
		w.start()
		w.change(func() { w.supply = agents.Supply{} })
		w.run(30 * time.Second)
		assert.False(w.t, w.supply.Final)
		w.run(time.Minute)
		assert.True(w.t, w.supply.Final)
	})
}
