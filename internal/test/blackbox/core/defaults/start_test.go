package defaults_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/pool"
)

// keepLog returns the log of the processes that start from now on.
func (w *world) keepLog() *jobworld.Buffer {
	log := new(jobworld.Buffer)
	w.Config.Logger = slog.New(slog.NewTextHandler(log, nil))
	return log
}

func (w *world) addGroup(g provisioning.NodeGroupSpec) {
	require.NoError(w.T, w.Controller().Update(w.T.Context(), func(s *provisioning.ClusterShape) { s.Groups = append(s.Groups, g) }))
}

func TestADeployKeepsTheCountsAndGroupsThatWereSetAtRunTime(t *testing.T) {
	playFixed(t, program{Size: 3}, func(t *testing.T, w *world) {
		w.setCount(20)
		w.addGroup(group("extra", 5, "x"))
		w.Run(time.Hour)
		log := w.keepLog()
		w.deploy("v2")
		assert.GreaterOrEqual(t, w.fewestWorking(2*time.Hour), 23)
		assert.Equal(t, 20, w.workingWith("v2"))
		assert.Equal(t, 5, w.workingWith("x"))
		assert.Contains(t, log.String(), "group=w count=20 startingCount=3")
		assert.Contains(t, log.String(), "group=extra count=5")

		w.resize(4) // A count that has changed in the code is meant.
		w.Start()
		w.Run(time.Hour)
		assert.Equal(t, 4, w.workingWith("v2"))
		assert.Equal(t, 5, w.workingWith("x"))
	})
}

func TestADeployRemovesAGroupThatTheCodeHasDropped(t *testing.T) {
	prepare(t, program{Size: 3}, func(t *testing.T, w *world) {
		w.Config.Shape = shape(w.Group, group("old", 2, "x"))
		w.Start()
		w.Run(time.Hour)
		w.Config.Shape = shape(w.Group)
		w.Start()
		w.Run(time.Hour)
		assert.Len(t, w.Live(), 3)
	})
}

// The service reads its shape from a file at its start, and again at SIGHUP.
func TestAWholeShapeIsTheBaseOfTheNextDeploy(t *testing.T) {
	playFixed(t, program{Size: 3}, func(t *testing.T, w *world) {
		require.NoError(t, w.Controller().UpdateDesired(t.Context(), shape(group("w", 10, "v1"), group("gpu", 5, "x"))))
		w.Run(time.Hour)
		w.deploy("v2")
		w.Run(time.Hour)
		assert.Len(t, w.Live(), 3)
	})
}

func TestADeploySetsItsSpecAlsoAfterARollbackAtRunTime(t *testing.T) {
	play(t, program{Size: 2}, func(t *testing.T, w *world) {
		w.SetImage("v0")
		w.Run(time.Hour)
		w.resize(3)
		w.Start()
		w.Run(time.Hour)
		assert.Equal(t, 3, w.workingWith("v1"))
	})
}

func TestADeployThatReachesNoMachineSaysSo(t *testing.T) {
	play(t, program{Size: 10}, func(t *testing.T, w *world) {
		w.setCount(0)
		w.deploy("v2")
		w.Run(time.Hour)
		assert.ErrorContains(t, w.Controller().Status().NotInForce, `the group "w" stays empty`)
		w.setCount(10)
		assert.NoError(t, w.Controller().Status().NotInForce)
	})
}

func TestADeployThatDoesNotFitTheKeptCountLeavesTheStoredShapeInForce(t *testing.T) {
	play(t, program{Size: 3}, func(t *testing.T, w *world) {
		w.setCount(50)
		w.Config.MaxNodes = 20
		w.deploy("v2")
		w.Run(time.Hour)
		assert.ErrorIs(t, w.Controller().Status().NotInForce, provisioning.ErrInvalidShape)
		assert.Equal(t, 50, w.workingWith("v1"))

		w.setCount(10)
		w.Start()
		w.Run(2 * time.Hour)
		assert.Equal(t, 10, w.workingWith("v2"))
	})
}

func TestAnUpdateWithNilGroupsIsRefused(t *testing.T) {
	playEach(t, fixedAndPool, program{Size: 10}, func(t *testing.T, w *world) {
		err := w.Controller().UpdateDesired(t.Context(), provisioning.ClusterShape{MaxSpendPerHour: 50})
		assert.ErrorIs(t, err, provisioning.ErrInvalidShape)
		assert.ErrorContains(t, err, "write an empty list")
		w.Run(time.Hour)
		assert.Len(t, w.Live(), 10)

		require.NoError(t, w.Controller().UpdateDesired(t.Context(), provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{}}))
		w.Run(time.Hour)
		assert.Empty(t, w.Live())
	})
}

func TestNoDefaultIsStored(t *testing.T) {
	playEach(t, allKinds, program{Size: 2}, func(t *testing.T, w *world) {
		w.SetImage("v2")
		var stated provisioning.Rollout
		if w.IsSafe {
			stated.Surge = 1
		}

		// A stored tolerance of ten minutes would be too short for this interval, and no update would be accepted.
		w.Config.CheckInterval, w.Config.Shape.Groups, w.Group = 5*time.Minute, nil, provisioning.NodeGroupSpec{}
		w.resize(3)
		w.Start()
		assert.Equal(t, stated, w.Controller().Shape().Group("w").Rollout)
		assert.Zero(t, w.Controller().Shape().Group("w").Health)
		assert.Equal(t, 900, w.Controller().Driver().EffectiveGroup("w").Health.ToleranceSeconds)
		if w.Kind == fixedGroup {
			w.setCount(3)
		}
		w.minutesUntil(time.Hour, func() bool { return w.workingWith("v2") == 3 })
	})
}

// billing stands for a backend of the user, about which the library knows only its methods.
type billing struct {
	provisioning.EffectBackend
	provisioning.Lister
}

type noLimit struct{}

func (noLimit) Wait(context.Context) error { return nil }

func TestOnlyASimulationNeedsNoStore(t *testing.T) {
	cloud := fakebackend.New(fakebackend.Config{})
	lister := fakebackend.Lister{Backend: cloud}
	machines := memberstest.New(memberstest.Config{Cloud: cloud, Home: clusterworld.Home, Exec: func(context.Context, *memberstest.Process) int { return 0 }})
	defer machines.Close()
	home, err := phonehome.New(machines, clusterworld.Home)
	require.NoError(t, err)
	jobs, err := pool.New(pool.Config{Group: "w", Max: 2, Reserve: 1, MaxJobTime: time.Hour})
	require.NoError(t, err)
	var stopper fakebackend.Stopper
	stopper.Backend = cloud

	open := func(config provisioning.ControllerConfig) error {
		c, err := provisioning.NewController(config)
		if err == nil {
			_, err = c.Close(t.Context())
		}
		return err
	}
	for _, b := range []provisioning.EffectBackend{cloud, lister, home, provisioning.RateLimited(lister, noLimit{}), provisioning.ByProvider{"a": cloud}} {
		assert.NoError(t, open(provisioning.ControllerConfig{Backend: b}), "%T", b)
	}
	assert.NoError(t, open(jobs.Configure(provisioning.ControllerConfig{Backend: stopper, Shape: shape(group("w", 0, "v1"))})))

	real := billing{cloud, lister}
	for _, b := range []provisioning.EffectBackend{real, provisioning.RateLimited(real, noLimit{}), provisioning.ByProvider{"a": cloud, "b": real}} {
		err := open(provisioning.ControllerConfig{Backend: b})
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, "%T", b)
		assert.ErrorContains(t, err, "contrib/boltstore")
		assert.ErrorContains(t, err, "fakebackend.Store")
		assert.ErrorContains(t, err, "NoStore")
		assert.NoError(t, open(provisioning.ControllerConfig{Backend: b, Store: provisioning.NoStore}))
	}
}

func TestARestartThatRemembersNothingDoesNotPassOldMachinesOffAsNew(t *testing.T) {
	for _, newStore := range []func() provisioning.Store{
		func() provisioning.Store { return provisioning.NoStore },
		func() provisioning.Store { return new(fakebackend.Store) },
	} {
		prepare(t, program{Size: 3}, func(t *testing.T, w *world) {
			w.OnProcess = func(s *jobworld.Process) { s.Config.Store = newStore() }
			for _, image := range []string{"v1", "v2"} {
				w.deploy(image)
				w.Run(time.Hour)
			}
			assert.False(t, w.Controller().Status().Converged)
			assert.Equal(t, 3, w.workingWith("v1"))

			require.NoError(t, w.Controller().Resume(t.Context()))
			w.Run(time.Hour)
			assert.Equal(t, 3, w.workingWith("v2"))
			assert.Len(t, w.Live(), 3)
		})
	}
}

func TestOnlyWhatNeedsAttentionIsLogged(t *testing.T) {
	prepare(t, program{Size: 3}, func(t *testing.T, w *world) {
		log := w.keepLog()
		w.Start()
		w.Run(time.Hour)
		w.SetImage("v2")
		w.Run(time.Hour)
		assert.Empty(t, log.String())

		w.infect(1, crashed)
		w.Run(time.Hour)
		assert.Contains(t, log.String(), "the check fails")
		w.SetImage(badImage)
		w.Run(time.Hour)
		assert.Contains(t, log.String(), "the agent has exited")
		assert.Contains(t, log.String(), "RolloutHalted")
		w.Store.Fail(errors.New("the disk is full"))
		w.Take(w.Live()[0].Key)
		w.Run(time.Hour)
		assert.Contains(t, log.String(), "the disk is full")
	})
}

func TestTheFirstEventNamesTheOptionalInterfaces(t *testing.T) {
	for ability, text := range map[jobworld.Ability]string{jobworld.CanList: "implements Lister", jobworld.CanCheck: "implements Checker, Drainer, Lister"} {
		prepare(t, program{Size: 1}, func(t *testing.T, w *world) {
			w.Can, w.Config.OnEvent = ability, w.Record
			w.Start()
			w.Run(time.Second)
			assert.Equal(t, provisioning.EventStarted, w.Events[0].Kind)
			assert.Regexp(t, text+"$", w.Events[0].Reason)
		})
	}
}

// A method UnmarshalJSON that refused unknown keys would break both of these.
func TestAShapeCanBePartOfOtherJSON(t *testing.T) {
	var list []struct {
		provisioning.ClusterShape
		Owner string
	}
	require.NoError(t, json.Unmarshal([]byte(`[{"owner": "ops", "groups": [{"groupId": "w", "count": 3, "laterField": 1}]}]`), &list))
	assert.Equal(t, "ops", list[0].Owner)
	assert.Equal(t, 3, list[0].Group("w").Count)
}
