package reserve_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

func TestConfigRefusals(t *testing.T) {
	for _, c := range []pool.Config{{Reserve: -1}, {Reserve: 6}, {Reserve: 1, BilledPer: time.Hour}} {
		c.Group, c.Max, c.MaxJobTime = "w", 5, time.Hour
		_, err := pool.New(c)
		assert.ErrorIs(t, err, p.ErrInvalidConfig)
		assert.ErrorContains(t, err, "Reserve")
	}
}

func TestAGroupThatCannotStopIsRefused(t *testing.T) {
	eachTenant(t, settings{max: 5, reserve: 1}, func(t *testing.T, s settings) {
		w := newWorld(t, s, 1)
		for reason, alternative := range map[string]p.Alternative{
			"capacity.alternatives[1].shape.interruptible: a spot machine cannot be stopped": {Name: "b", Shape: p.NodeShape{Interruptible: true}},
			`the backend for the provider "plain" cannot stop machines`:                      {Name: "b", Provider: "plain"},
		} {
			group, s := w.Group, w.NewProcess()
			group.Capacity.Alternatives = []p.Alternative{{Name: "a"}, alternative}
			config := p.ControllerConfig{Backend: p.ByProvider{"": s.Backend, "plain": fakebackend.Lister{Backend: w.Cloud}}}
			c, err := p.NewController(s.Configure(config))
			require.NoError(t, err)
			bySetGroup := s.SetGroup(t.Context(), c.Update, group)
			config.Shape.Groups = []p.NodeGroupSpec{group}
			_, inShape := p.NewController(s.Configure(config))
			for _, err := range []error{bySetGroup, inShape} {
				assert.ErrorAs(t, err, new(*p.ShapeError))
				assert.ErrorContains(t, err, reason)
			}
			assert.Empty(t, c.Shape().Groups)
		}
	})
}

// Programs may rely on the type of their backend.
func TestWithoutAReserveTheBackendStays(t *testing.T) {
	eachTenant(t, settings{max: 5}, func(t *testing.T, s settings) {
		process := newWorld(t, s, 1).NewProcess()
		assert.Same(t, process.Backend, process.Configure(p.ControllerConfig{Backend: process.Backend}).Backend)
	})
}

type noLimit struct{}

func (noLimit) Wait(context.Context) error { return nil }

// The name of one group begins with that of the other, and a third group has spot machines.
func TestReservesShareARateLimitedBackend(t *testing.T) {
	eachTenant(t, settings{max: 5, reserve: 2}, func(t *testing.T, settings settings) {
		w := newWorld(t, settings, 1)
		s := w.NewProcess()
		other, err := pool.New(pool.Config{Group: "w-2", Max: 5, Reserve: 3, MaxJobTime: time.Hour})
		require.NoError(t, err)
		config := other.Configure(s.Configure(p.ControllerConfig{Backend: s.Backend, Shape: p.ClusterShape{Groups: []p.NodeGroupSpec{w.Group, {GroupID: "w-2"},
			{GroupID: "spot", Count: 1, Shape: p.NodeShape{Interruptible: true}}}}}))
		config.Backend = p.RateLimited(config.Backend, noLimit{})
		s.Open(config)
		go s.Controller.Run(s.Context)
		time.Sleep(10 * time.Minute)
		rented := w.rented()
		time.Sleep(time.Hour)
		assert.Equal(t, []int{2, 3, rented}, []int{s.Stats().Stopped, other.Stats().Stopped, w.rented()})
		w.tearDown()
	})
}

func TestADamagedMemoCostsOneMachine(t *testing.T) {
	story(t, settings{max: 5, reserve: 2}, func(t *testing.T, w *world) {
		c, rented := w.Controller(), w.rented()
		require.NoError(t, c.SetMemos(t.Context(), p.Record{Key: c.Memos("reserve/")[0].Key, Value: []byte("{")}))
		w.restart()
		time.Sleep(time.Minute)
		assert.ErrorContains(t, w.stats().Err, "cannot be read")
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 2)
		assert.Equal(t, rented+1, w.rented())
	})
}

// The format is promised from the first release that has it.
func TestTheMemo(t *testing.T) {
	story(t, settings{max: 1, reserve: 1}, func(t *testing.T, w *world) {
		_, stopped := w.census()
		memos := w.Controller().Memos("reserve/")
		require.Len(t, memos, 1)
		assert.Equal(t, "reserve/w/"+stopped[0].Key.Token(), memos[0].Key)
		assert.Regexp(t, `^{"state":"stopped","since":"2000-01-01T00:[\d:.]+Z"}$`, string(memos[0].Value))
		w.burst(1)
		assert.Regexp(t, `^{"since":"[^"]+","endpoint":{"host":"start-1\.`, string(w.Controller().Memos(memos[0].Key)[0].Value))
	})
}
