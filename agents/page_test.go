package agents_test

import (
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/status"
)

func TestTheStatusPageShowsTheWork(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, Warm: 2}, func(w *world) {
		page := status.Handler(w.Controller())
		showsAfter := func(d time.Duration, pattern string) {
			w.run(d)
			answer := httptest.NewRecorder()
			page.ServeHTTP(answer, httptest.NewRequest("GET", "/status.json", nil))
			require.Regexp(w.t, pattern, answer.Body.String())
			require.NotContains(w.t, answer.Body.String(), "other slots are in use")
		}
		showsAfter(3*time.Minute, `"activity":\{"w":"i2"\}`)
		w.submit(1, time.Hour)
		showsAfter(time.Minute, `"activity":\{"w":"(bi|ib)"\}`)
		w.submit(3, time.Hour)
		showsAfter(time.Minute, `2 jobs wait in w \(max\)`)
		w.fail(errDown)
		showsAfter(time.Minute, `"urgency":2,"text":"The scaler of w fails: [^"]*connection refused`)
	})
}

// The name is all that squeue or the page of a CI job says about a machine.
func TestThePageFindsAMachineByTheNameOfItsAgent(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
		page := status.Handler(w.Controller())
		w.run(5 * time.Minute)
		name := w.live()[0].Name
		require.Contains(w.t, fetch(page, "/search.json?q="+name), `"found":1`)
		require.Contains(w.t, fetch(page, "/slot.json?id=w-0"), `"agent":"`+name+`"`)
	})
}

// A job system such as Slurm lends a machine its name only after the boot.
func TestThePageFollowsTheNameOfAMachine(t *testing.T) {
	withNames(t, agents.Config{Max: 2}, func(w *namer) {
		page := status.Handler(w.Controller())
		slot := func() string { return fetch(page, "/slot.json?id=w-0") }
		w.submit(1, time.Hour)
		w.run(30 * time.Second)
		require.Contains(w.t, slot(), `"state":"booting"`)
		require.NotContains(w.t, slot(), `"agent"`)

		w.run(2 * time.Minute)
		require.Contains(w.t, slot(), `"activity":"busy","agent":"n0"`)
		for _, text := range []string{"n0", "N0", "busy+n0"} {
			require.Contains(w.t, fetch(page, "/search.json?q="+text), `"found":1`, text)
		}
	})
}

// To the controller a node is ready once it has booted.
func TestAMachineWhoseAgentIsNotOnlineIsNotIdle(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, JobsPerMachine: 4}, func(w *world) {
		page := status.Handler(w.Controller())
		w.setImage("mute")
		w.submit(3, time.Hour)
		w.run(2 * time.Minute)
		require.Contains(w.t, fetch(page, "/search.json?q=agent+not+online"), `"node":"w-0","state":"ready"`)
		for _, text := range []string{`"activity":{"w":"n"}`, `"name":"mute","desired":true,"working":0`,
			`Jobs wait for 3 places in w`, `"sinceMoved":true`} {
			require.Contains(w.t, fetch(page, "/status.json"), text)
		}
	})
}

func TestAMachineWhoseAgentIsHeldIsNotIdle(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
		page := status.Handler(w.Controller())
		w.run(5 * time.Minute)
		w.change(func() { w.System.Agents[w.Hosts[0].Name].Held = true })
		w.run(time.Minute)
		require.Contains(w.t, fetch(page, "/slot.json?id=w-0"), `"activity":"closed"`)
		require.Contains(w.t, fetch(page, "/status.json"), `"activity":{"w":"n"}`)
		require.Contains(w.t, fetch(page, "/status.json"), "closed agents take no jobs")
	})
}
