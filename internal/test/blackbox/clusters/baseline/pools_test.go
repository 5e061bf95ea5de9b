// This file tests that the jobs of a pool get their machines despite a bad image or hung machines.

package baseline

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

func (s *site) startPool(config pool.Config) *pool.Pool {
	config.Group, config.MaxJobTime = "w", time.Hour
	p, err := pool.New(config)
	require.NoError(s.t, err)
	s.config = p.Configure(s.config)
	s.start()
	return p
}

// workload is a series of jobs of five minutes.
type workload struct {
	name     string
	jobs     int
	gap      time.Duration // between two jobs
	patience time.Duration // for how long a job waits for a machine
}

// run returns how many jobs have finished, and the longest wait for a machine.
func (l workload) run(ctx context.Context, p *pool.Pool) (finished int, longestWait time.Duration) {
	var jobs sync.WaitGroup
	var mu sync.Mutex
	for i := range l.jobs {
		jobs.Go(func() {
			waiting, cancel := context.WithTimeout(ctx, l.patience)
			defer cancel()
			began := time.Now()
			claim, err := p.Acquire(waiting, fmt.Sprint(l.name, i))
			waited := time.Since(began)
			if err == nil {
				time.Sleep(5 * time.Minute)
				err = claim.Done(ctx)
			}
			mu.Lock()
			defer mu.Unlock()
			longestWait = max(longestWait, waited)
			if err == nil {
				finished++
			}
		})
		time.Sleep(l.gap)
	}
	jobs.Wait()
	return finished, longestWait
}

// A pool of single-use spot machines is at zero when it gets a bad image. Once that has halted, jobs get the old one.
//
// The figures for an image that shuts down leave room to excuse six losses in a row as interruptions. With release
// 029b608a, no job waits for more than five minutes, and 11 of the impatient ones finish on 15 machines.
func TestAPoolFallsBackFromABadImage(t *testing.T) {
	for name, c := range map[string]struct {
		lookUp        fakebackend.Outcome
		patience      time.Duration
		leastFinished int
		want          cost
	}{
		"it shuts down":                           {fakebackend.Lost(), time.Hour, 12, cost{15, 20}},
		"it shuts down, and jobs wait 5 minutes":  {fakebackend.Lost(), 5 * time.Minute, 10, cost{5, 20}},
		"look-ups fail":                           {fakebackend.Error(), 3 * time.Hour, 12, cost{62, 18}},
		"look-ups fail, and jobs wait 15 minutes": {fakebackend.Error(), 15 * time.Minute, 8, cost{15, 11}},
	} {
		t.Run(name, func(t *testing.T) {
			playSite(t, 0, func(t *testing.T, s *site) {
				s.spec().Shape.Interruptible = true
				p := s.startPool(pool.Config{Max: 10, MaxUses: 1})
				finished, _ := workload{"old", 12, 4 * time.Minute, time.Hour}.run(t.Context(), p)
				require.Equal(t, 12, finished)
				time.Sleep(time.Hour)

				s.inject(lateAddresses, answer(provisioning.LookupEndpoint, c.lookUp, func(call fakebackend.Call) bool {
					if hasNewImage(call) {
						time.Sleep(time.Minute)
					}
					return hasNewImage(call)
				}))
				before := s.rented()
				s.deployNewImage()
				finished, longestWait := workload{"new", 12, 20 * time.Minute, c.patience}.run(t.Context(), p)
				c.want.check(t, longestWait, s.rented()-before)
				assert.GreaterOrEqual(t, finished, c.leastFinished)
				assert.True(t, s.isHalted())
			})
		})
	}
}

func TestNoJobWaitsForWarmMachinesThatHang(t *testing.T) {
	playSite(t, 0, func(t *testing.T, s *site) {
		p := s.startPool(pool.Config{Max: 12, Warm: 10})
		time.Sleep(time.Hour)
		before := s.rented()
		s.hang(upTo(4))
		time.Sleep(15 * time.Minute)
		finished, longestWait := workload{"job", 200, 30 * time.Second, 3 * time.Hour}.run(t.Context(), p)
		cost{0, 7}.check(t, longestWait, s.rented()-before)
		assert.Equal(t, 200, finished)
	})
}
