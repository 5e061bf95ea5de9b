package agents_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
)

// An outage or a pause keeps machines whose agent has not connected. They are ready for longer
// than it takes to prove a spec, but a halt still has to bring back the image that works.
func TestAnAgentThatNeverConnectsProvesNoImage(t *testing.T) {
	for name, trouble := range map[string]func(*world) (end func()){
		"outage": func(w *world) func() {
			w.fail(errDown)
			return func() { w.fail(nil) }
		},
		"outage and restart": func(w *world) func() {
			w.fail(errDown)
			return func() { w.restart(); w.run(20 * time.Minute); w.fail(nil) }
		},
		"pause": func(w *world) func() {
			require.NoError(w.t, w.controller.Pause(w.t.Context()))
			return func() { require.NoError(w.t, w.controller.Resume(w.t.Context())) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, agents.Config{Max: 2}, func(w *world) {
				w.submit(1, time.Minute)
				w.run(30 * time.Minute)
				w.requireEmpty()

				w.setImage("mute")
				w.submit(1, time.Minute)
				w.run(2 * time.Minute)
				end := trouble(w)
				w.run(time.Hour)
				require.Len(w.t, w.live(), 1)
				require.Equal(w.t, "mute", w.live()[0].image)
				end()
				w.run(90 * time.Minute)
				require.Equal(w.t, 2, w.done)
			})
		})
	}
}

func TestAnAgentThatConnectsProvesItsImage(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, Warm: 1}, func(w *world) {
		w.run(5 * time.Minute)
		w.setImage("v2")
		w.run(time.Hour)
		w.setImage("mute")
		w.run(2 * time.Hour)
		require.Len(w.t, w.live(), 1)
		w.change(func() { w.hosts[1].exit("1") })
		w.run(30 * time.Minute)
		require.Equal(w.t, "v2", w.hosts[len(w.hosts)-1].image)
		require.Equal(w.t, 1, w.stats().Idle)
	})
}

func TestAnAgentThatNeverConnectsGivesNoFirstFallback(t *testing.T) {
	inBothModes(t, agents.Config{Max: 2}, func(w *world) {
		w.setImage("mute")
		w.submit(1, time.Minute)
		w.run(3 * time.Minute)
		w.setImage("v2")
		w.run(2 * time.Hour)
		require.Equal(w.t, 1, w.done)

		w.setImage("exits 1")
		w.submit(1, time.Minute)
		w.run(2 * time.Hour)
		require.Equal(w.t, 2, w.done)
		require.Equal(w.t, "v2", w.hosts[len(w.hosts)-1].image)
	})
}

// Containers and local processes are ready long before the next survey.
func TestAMachineThatBootsAtOnceProvesNoImage(t *testing.T) {
	inBothModes(t, agents.Config{Max: 2, Interval: time.Minute}, func(w *world) {
		w.bootTime = 0
		w.setImage("mute")
		w.submit(1, time.Minute)
		w.run(3 * time.Minute)
		require.NotEmpty(w.t, w.hosts[0].name, "the agent has not started")
		w.setImage("v2")
		w.run(time.Second)
		fallback, has := w.controller.Fallback("w")
		require.False(w.t, has, "the fallback is %s", fallback.Shape.Image)
	})
}
