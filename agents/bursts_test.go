package agents_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// Each call of Run has time for one survey, which comes before any report. So it finds a list without
// an online agent, beside machines that may still run theirs, and no second survey ends that doubt.
func TestCrashedAgentsGoWithRunInBursts(t *testing.T) {
	inWorld(t, agents.Config{Max: 3, Interval: time.Minute, IdleTime: time.Hour}, func(w *world) {
		w.group.Rollout = p.Rollout{} // the agent of a stand-in would end the doubt
		w.recordEvents()
		w.submit(3, 5*time.Minute)
		w.run(10 * time.Minute)
		hosts := w.live()
		require.Equal(w.t, [2]int{3, 3}, [2]int{len(hosts), w.Done}, "machines and jobs")

		w.Stop()
		s := w.NewProcess()
		s.Open(s.Configure(s.Config))
		// burst returns the log of a call of Run, in which the machines report their crashes one by one.
		burst := func() string {
			w.change(func() {
				for _, h := range hosts {
					h.Cut = true
					h.Exit("1")
				}
			})
			w.run(3 * time.Minute)
			for i, h := range hosts {
				w.After(time.Duration(i+2)*time.Second, func() { h.Cut = false })
			}
			logged := len(w.Log())
			require.NoError(w.t, w.RunFor(s.Controller, 50*time.Second))
			return w.Log()[logged:]
		}
		const doubt = "lists no agent as online"

		w.fail(errDown, "drain")
		log := burst()
		require.Contains(w.t, log, doubt)
		require.Regexp(w.t, "msg=DrainWaits .*waits_for=.*"+doubt, log)
		require.Contains(w.t, log, errDown.Error(), "the last report ends the doubt, so the job system is asked")

		w.fail(nil, "drain")
		require.NotContains(w.t, burst(), doubt, "the store knows why the agents are offline")
		require.Zero(w.t, len(w.live()), "machines")
		require.Contains(w.t, w.Log(), "has exited with status 1")
		require.NotContains(w.t, w.Log(), "has had no job", "only an earlier process has seen the jobs")
	})
}
