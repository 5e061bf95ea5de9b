// This file tests how the groups share the server.

package ci_test

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/status"
)

// surveysIn returns how many surveys the server gets in some time.
func (f *farm) surveysIn(d time.Duration) (n int) {
	f.change(func() { n = -f.System.Calls["survey"] })
	f.run(d)
	f.change(func() { n += f.System.Calls["survey"] })
	return n
}

// logged is a user's wrapper, which hides the optional methods of a System.
type logged struct{ agents.System }

func TestASurveyCostsTheSameForAnyNumberOfGroups(t *testing.T) {
	for _, groups := range []int{1, 14} {
		for _, slow := range []time.Duration{0, 3 * time.Second} {
			inFarm(t, func(f *farm) {
				f.groups, f.slow, f.wrap = nil, slow, func(s agents.System) agents.System { return logged{s} }
				for i := range groups {
					id := provisioning.NodeGroupID(fmt.Sprint("g", i))
					f.groups = append(f.groups, ci.Group{ID: id, Labels: []string{"linux"}})
					f.sizes[id] = agents.Config{Max: 1, Interval: time.Duration(10+i/2) * time.Second}
				}
				f.start()
				require.Equal(f.t, 60, f.surveysIn(10*time.Minute), "%d groups", groups)
			})
		}
	}
}

func TestAWakeRentsWithinASecond(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.slow = 200 * time.Millisecond
		f.start()
		for i, pause := range []time.Duration{2 * time.Second, 0, 100 * time.Millisecond, 300 * time.Millisecond} {
			f.router.Wake() // so that the job comes during a survey, or just after one
			f.run(pause)
			f.submit("large")
			f.router.Wake()
			f.run(time.Second)
			require.Equal(f.t, counts{"large": i + 1}, f.rented(), pause)
		}
	})
}

func TestAStormOfWebhooksCostsTwoSurveysASecond(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.start()
		surveys := 0
		for range 1000 {
			f.router.Wake()
			surveys += f.surveysIn(10 * time.Millisecond)
		}
		require.InDelta(f.t, 20, surveys, 1)
	})
}

func TestAThrottledCallHoldsAllGroupsBack(t *testing.T) {
	for pause, refusal := range map[time.Duration]error{
		10 * time.Minute: provisioning.RetryAfter(provisioning.ErrThrottled, 10*time.Minute),
		30 * time.Second: provisioning.ErrThrottled,
		time.Hour:        provisioning.RetryAfter(provisioning.ErrThrottled, 1000*time.Hour),
	} {
		inFarm(t, func(f *farm) {
			f.start()
			f.change(func() { f.System.Fails = func(string) error { return refusal } })
			require.ErrorIs(f.t, f.router.System("gpu").Drain(f.t.Context(), "a"), provisioning.ErrThrottled)
			f.change(func() { f.System.Fails, f.System.Calls = nil, map[string]int{} })
			f.submit("linux")
			f.router.Wake()
			_, err := f.router.System("small").Enroll(f.t.Context(), "b")
			require.ErrorIs(f.t, err, provisioning.ErrThrottled)
			f.run(pause - time.Second)
			require.Zero(f.t, jobworld.Read(f.World, func() int { return len(f.System.Calls) }))
			for _, scaler := range f.scalers {
				require.ErrorIs(f.t, scaler.Stats().Err, provisioning.ErrThrottled)
			}
			f.run(11 * time.Second)
			require.Equal(f.t, counts{"small": 1}, f.rented())
			require.Equal(f.t, 6, f.surveysIn(time.Minute))
		})
	}
}

func TestTroubleOfTheServerReachesEachGroup(t *testing.T) {
	inFarm(t, func(f *farm) {
		down, unread := errors.New("connection refused"), errors.New("one repository cannot be read")
		f.System.Fails = func(string) error { return down }
		f.start()
		require.Equal(f.t, 6, f.surveysIn(time.Minute))
		for _, scaler := range f.scalers {
			require.ErrorIs(f.t, scaler.Stats().Err, down)
		}

		f.change(func() { f.System.Fails, f.warning = nil, unread })
		f.submit("linux")
		f.requireServed(counts{"small": 1})
		for _, scaler := range f.scalers {
			require.EqualError(f.t, scaler.Stats().Err, unread.Error())
		}
	})
}

// canceled ends the surveys of one scaler early, as its end would.
type canceled struct{ agents.System }

func (c canceled) Survey(ctx context.Context) (agents.Survey, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer time.AfterFunc(time.Second, cancel).Stop()
	return c.System.Survey(ctx)
}

func TestAScalerThatStopsFailsNoSurveyOfTheOthers(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.slow, f.sizes["small"] = 2*time.Second, agents.Config{Max: 1, Interval: 9 * time.Second} // so it begins the surveys
		f.wrap = func(s agents.System) agents.System {
			if s == f.router.System("small") {
				return canceled{s}
			}
			return s
		}
		f.start()
		for range 60 {
			f.run(time.Second)
			require.NoError(f.t, f.scalers["large"].Stats().Err)
		}
		require.Positive(f.t, jobworld.Read(f.World, func() int { return f.cutOff }))
	})
}

func TestAJobThatFitsNoGroupIsShown(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.start()
		f.submit("linx", "small large", "linx", "")
		f.run(10 * time.Minute)
		require.Empty(f.t, f.rented())
		const text = "1 for []; 1 for [large, small]; 2 for [linx]"
		for _, scaler := range f.scalers {
			require.Equal(f.t, text, scaler.Stats().Unmatched)
			require.NoError(f.t, scaler.Stats().Err)
		}
		page := httptest.NewRecorder()
		status.Handler(f.Controller()).ServeHTTP(page, httptest.NewRequest("GET", "/status.json", nil))
		require.Equal(f.t, 1, strings.Count(page.Body.String(), "Jobs wait for labels that fit no group: "+text))
		require.Equal(f.t, 3, strings.Count(f.log.String(), "level=WARN"), f.log.String())
		require.Contains(f.t, f.log.String(), "job=0 labels=linx")

		f.change(func() { f.System.Queue = nil })
		f.run(time.Minute)
		require.Empty(f.t, f.scalers["small"].Stats().Unmatched)

		for i := range 2000 {
			f.submit(fmt.Sprint(i, strings.Repeat("x", 300)))
		}
		f.run(10 * time.Second)
		require.Less(f.t, len(f.scalers["small"].Stats().Unmatched), 1200)
		require.Equal(f.t, 1000, strings.Count(f.log.String(), "level=WARN"))
	})
}

func TestAScalerWithTheWrongSystemRentsNothing(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.wrap = func(agents.System) agents.System { return f.router.System("small") }
		f.start()
		f.submit("linux")
		f.requireServed(counts{"small": 1})
		require.ErrorContains(f.t, f.scalers["large"].Stats().Err, `the scaler of group "large" has the System of group "small"`)

		second, err := agents.New(agents.Config{Group: "small", System: f.router.System("small"), Max: 1})
		require.NoError(f.t, err)
		backend, err := phonehome.New(fakebackend.Lister{Backend: f.Cloud}, jobworld.Home)
		require.NoError(f.t, err)
		controller, err := provisioning.NewController(second.Configure(provisioning.ControllerConfig{Backend: backend, Shape: provisioning.ClusterShape{RunID: "other"}}))
		require.NoError(f.t, err)
		go controller.Run(f.t.Context())
		defer controller.Close(context.Background())
		require.Equal(f.t, 6, f.surveysIn(time.Minute))
		require.ErrorContains(f.t, second.Stats().Err, "another scaler serves the group")

		f.Stop()
		f.run(time.Minute)
		require.NotErrorIs(f.t, second.Stats().Err, provisioning.ErrInvalidConfig)
	})
}

func TestBadGroupsAreRefusedWithTheReason(t *testing.T) {
	for reason, groups := range map[string][]ci.Group{
		"an ID and labels are required": {{Labels: []string{"a"}}},
		"the same ID":                   {{ID: "w", Labels: []string{"a"}}, {ID: "w", Labels: []string{"b"}}},
		"it is empty":                   {{ID: "w", Labels: []string{"a", " "}}},
		"it has a comma":                {{ID: "w", Labels: []string{"self-hosted, big"}}},
		"bracket":                       {{ID: "w", Labels: []string{"[self-hosted", " big]"}}},
		"not one line":                  {{ID: "w", Labels: []string{"a\nb"}}},
		`"a" is given twice`:            {{ID: "w", Labels: []string{"a", "A"}}},
		"no job would fit":              {{ID: "w", Labels: []string{"a"}, Requires: []string{"gpu"}}},
	} {
		_, err := ci.New(ci.Config{Server: server{}, Groups: groups})
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, reason)
		assert.ErrorContains(t, err, reason)
	}
	_, err := ci.New(ci.Config{})
	assert.ErrorIs(t, err, provisioning.ErrInvalidConfig)

	router, err := ci.New(ci.Config{Server: server{}, Groups: threeGroups()})
	require.NoError(t, err)
	_, err = router.System("smal").Survey(t.Context())
	assert.ErrorIs(t, err, provisioning.ErrUnknownGroup)
}
