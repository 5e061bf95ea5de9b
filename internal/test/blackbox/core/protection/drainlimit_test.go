// Package protection_test checks that what protects a job belongs to its machine, and not to the present process.
package protection_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// withLongJob gives a story a fixed group whose machine has a job of a day. That job gets no more than the DrainTimeout.
func withLongJob(t *testing.T, configure func(*p.ControllerConfig), story func(*jobworld.World)) {
	synctest.Test(t, func(t *testing.T) {
		w := jobworld.New(t, jobworld.Options{})
		w.Group.Count, w.MayKill = 1, true
		w.Config.Retry.MaxDrainTimeout = time.Minute
		configure(&w.Config)
		w.Start()
		w.Run(5 * time.Minute)
		w.Do(func() { w.Begin(w.Hosts[0], 24*time.Hour) })
		story(w)
	})
}

func limitOfGroup(limit time.Duration) func(*p.ControllerConfig) {
	return func(c *p.ControllerConfig) {
		c.GroupRetry = map[p.NodeGroupID]p.RetryPolicy{"w": {DrainTimeout: limit}}
	}
}

func limitOfAll(limit time.Duration) func(*p.ControllerConfig) {
	return func(c *p.ControllerConfig) { c.Retry.DrainTimeout = limit }
}

func noLimit(*p.ControllerConfig) {}

func TestTheLimitOfADrainOutlivesItsSetting(t *testing.T) {
	const long, short = 5 * time.Hour, 20 * time.Minute
	for name, c := range map[string]struct {
		first, next func(*p.ControllerConfig)
		renames     bool
		want        time.Duration
	}{
		"a deploy lacks that of the group":              {limitOfGroup(long), noLimit, false, long},
		"a deploy lacks that of all groups":             {limitOfAll(long), noLimit, false, long},
		"the group is renamed":                          {limitOfGroup(long), noLimit, true, long},
		"it is renamed beside a limit for all":          {limitOfGroup(long), limitOfAll(short), true, long},
		"it is renamed beside a longer limit for all":   {limitOfGroup(2 * time.Hour), limitOfAll(long), true, long},
		"a limit for the group overrules it":            {limitOfGroup(long), limitOfGroup(short), false, short},
		"a limit for all overrules it":                  {limitOfGroup(long), limitOfAll(short), false, short},
		"a short limit gives way to the default":        {limitOfGroup(short), noLimit, false, p.DefaultDrainTimeout},
		"so does a setting that destroys without drain": {limitOfGroup(-1), noLimit, false, p.DefaultDrainTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			withLongJob(t, c.first, func(w *jobworld.World) {
				w.Config.GroupRetry, w.Config.Retry.DrainTimeout = nil, 0
				c.next(&w.Config)
				if !c.renames {
					w.Start() // the limit has to survive a process that does not use it
					w.Run(time.Minute)
				}
				if w.Group.Shape.Image = "v2"; c.renames {
					w.Group.GroupID = "renamed"
				}
				w.Start()
				w.Run(5 * time.Minute)
				w.Start()
				w.Run(c.want - 10*time.Minute)
				require.Empty(t, w.Killed)
				w.Run(10 * time.Minute)
				require.Len(t, w.Killed, 1)
			})
		})
	}
}

func TestTheLimitOfAGroupIsForgottenWithItsLastMachine(t *testing.T) {
	withLongJob(t, limitOfGroup(5*time.Hour), func(w *jobworld.World) {
		w.Config.GroupRetry, w.Group.GroupID = nil, "renamed"
		w.Start()
		w.Run(6 * time.Hour)
		w.Start()
		w.Run(time.Minute)
		for record, err := range w.Store.Load(t.Context()) {
			require.NoError(t, err)
			require.NotContains(t, string(record.Value), "drainLimits")
		}
	})
}

// The limit of a drain may end a job, but the operator has to learn of it.
func TestADrainThatRunsOutIsReported(t *testing.T) {
	for silent, reason := range map[bool]string{false: "still works after the drain limit of 1h0m0s", true: "has not answered .*the agent is silent"} {
		withLongJob(t, noLimit, func(w *jobworld.World) {
			w.Do(func() { w.Hosts[0].Cut = silent })
			w.Deploy(func(g *p.NodeGroupSpec) { g.Count = 0 })
			w.Run(4 * time.Hour)
			require.Len(t, w.Killed, 1)
			assert.Equal(t, 1, w.Saw(p.EventDrainExpired))
			assert.Regexp(t, `level=WARN msg=DrainExpired node=w-0 attempt=1 reason="it `+reason, w.Log())
		})
	}
}

// An operator who reads "still works" raises the limit, which does not help a machine that has died.
func TestANodeThatFallsSilentInItsDrainIsNotReportedAsWorking(t *testing.T) {
	withLongJob(t, noLimit, func(w *jobworld.World) {
		w.Deploy(func(g *p.NodeGroupSpec) { g.Count = 0 })
		w.Run(time.Minute)
		w.Do(func() { w.Hosts[0].Cut = true })
		w.Run(2 * time.Hour)
		require.Equal(t, 1, w.Saw(p.EventDrainExpired))
		assert.Regexp(t, `msg=DrainExpired .*reason="it had work when it last answered.*the agent is silent`, w.Log())
	})
}

func TestADrainThatEndsInTimeIsNot(t *testing.T) {
	withLongJob(t, limitOfAll(25*time.Hour), func(w *jobworld.World) {
		w.Deploy(func(g *p.NodeGroupSpec) { g.Count = 0 })
		w.Run(26 * time.Hour)
		require.Equal(t, 1, w.Done)
		assert.Empty(t, w.Live())
		assert.Zero(t, w.Saw(p.EventDrainExpired))
	})
}
