// This file counts the requests of a large fleet, and measures how soon it rents, in virtual time.

package githubprovisioning

import (
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/fakebackend"
)

var measureFlag = flag.Bool("measure", false, "let TestLoad run all loads of the table in README.md")

// load is jobs that arrive evenly, each in a run of its own, which is the worst case for polls.
type load struct {
	jobsAnHour, groups, repos int
	jobTime                   time.Duration
	lost                      float64 // the share of the events that never arrive
	runners                   int     // at least so many are registered at some time
	longestWait               time.Duration
}

func TestLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("it simulates thousands of jobs; make verify runs it")
	}
	loads := []load{
		{jobsAnHour: 1000, groups: 10, repos: 10, jobTime: 24 * time.Minute, runners: 400, longestWait: 2 * time.Minute},
		{jobsAnHour: 1200, groups: 1, repos: 1, jobTime: 15 * time.Minute, runners: 300, longestWait: 2 * time.Minute},
	}
	if *measureFlag {
		loads = append(loads,
			load{jobsAnHour: 480, groups: 1, repos: 1, jobTime: 15 * time.Minute, runners: 120, longestWait: 2 * time.Minute},
			load{jobsAnHour: 720, groups: 1, repos: 1, jobTime: 15 * time.Minute, runners: 180, longestWait: 2 * time.Minute},
			load{jobsAnHour: 960, groups: 1, repos: 1, jobTime: 15 * time.Minute, runners: 240, longestWait: 2 * time.Minute},
			load{jobsAnHour: 1000, groups: 10, repos: 10, jobTime: 24 * time.Minute, lost: .2, runners: 400, longestWait: 5 * time.Minute},
			load{jobsAnHour: 480, groups: 10, repos: 10, jobTime: 24 * time.Minute, lost: 1, runners: 190, longestWait: 5 * time.Minute},
			load{jobsAnHour: 1000, groups: 10, repos: 10, jobTime: 24 * time.Minute, lost: 1, runners: 400, longestWait: 10 * time.Minute},
			load{jobsAnHour: 1700, groups: 10, repos: 10, jobTime: 24 * time.Minute, runners: 680, longestWait: 2 * time.Minute},
			load{jobsAnHour: 2500, groups: 10, repos: 10, jobTime: 10 * time.Minute, runners: 400, longestWait: 2 * time.Minute})
	}
	for _, l := range loads {
		t.Run(fmt.Sprintf("%d jobs an hour in %d groups with %.0f%% of the events lost", l.jobsAnHour, l.groups, 100*l.lost), func(t *testing.T) {
			synctest.Test(t, l.play)
		})
	}
}

// sizes returns groups whose labels differ.
func sizes(count int) (groups []ci.Group) {
	for i := range count {
		name := fmt.Sprint("size", i)
		groups = append(groups, ci.Group{ID: provisioning.NodeGroupID(name), Labels: []string{"self-hosted", name}})
	}
	return groups
}

// play lets the fleet grow to its full size, and then goes on for one whole hour of the rate limit.
func (l load) play(t *testing.T) {
	const tick = 15 * time.Second
	w := newWorld(t, story{lost: l.lost})
	w.config.Groups, w.config.Repositories, w.max = sizes(l.groups), nil, 2000/l.groups
	w.jobTime = func() time.Duration { return l.jobTime }
	for i := range l.repos {
		w.config.Repositories = append(w.config.Repositories, fmt.Sprint("repo", i))
	}
	rampUp := l.jobTime + 2*time.Minute
	w.github.resetAt = time.Now().Add(rampUp)
	w.start()
	defer w.stop()
	mostRunners := 0
	for elapsed := tick; elapsed <= rampUp+time.Hour; elapsed += tick {
		// Jobs arrive on their own, so that each event starts a survey.
		due := int(elapsed*time.Duration(l.jobsAnHour)/time.Hour) - len(w.queuedAt)
		for range due {
			time.Sleep(tick / time.Duration(due))
			w.github.locked(func() {
				j := w.github.addJob(w.config.Repositories[w.random.IntN(l.repos)], queued, w.config.Groups[w.random.IntN(l.groups)].Labels...)
				w.queuedAt[j] = time.Now()
				w.announce(j)
			})
			w.deliverMail()
		}
		synctest.Wait()
		w.runMachines()
		w.deliverMail()
		w.github.locked(func() {
			w.github.jobs = slices.DeleteFunc(w.github.jobs, func(j *fakeJob) bool { return j.status == completed })
			mostRunners = max(mostRunners, len(w.github.runners))
		})
	}
	w.github.locked(func() {
		for _, j := range w.github.jobs {
			if j.status == queued {
				w.waited = max(w.waited, time.Since(w.queuedAt[j]))
			}
		}
		t.Logf("%d runners at most; %d machines for %d jobs; %d requests in the worst hour; longest wait %v; in all, %d answers 304 and %v",
			mostRunners, w.rented, len(w.queuedAt), w.github.mostUsed, w.waited.Round(time.Second), w.github.unchanged, w.github.calls)
		assert.Greater(t, len(w.queuedAt), l.jobsAnHour)
		assert.GreaterOrEqual(t, mostRunners, l.runners)
		assert.Less(t, w.github.mostUsed, hourlyLimit)
		assert.Zero(t, w.github.refused, "requests beyond a rate limit")
		assert.Zero(t, w.github.killed, "killed jobs")
		assert.LessOrEqual(t, w.waited, l.longestWait)
		assert.LessOrEqual(t, w.rented, len(w.queuedAt)*105/100, "machines")
		assert.Equal(t, l.lost > 0, w.lostEvents > 0)
	})
}

func TestIdleGroupsUseNoneOfTheHourlyLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, story{})
		w.config.Groups = sizes(20)
		w.start()
		defer w.stop()
		time.Sleep(time.Hour - time.Second)
		w.github.locked(func() {
			assert.Equal(t, 5, w.github.mostUsed, "the first list of runners, and the four of runs")
			assert.InDelta(t, 4*360+360/pendingEvery, w.github.unchanged, 10)
		})
	})
}

// GitHub takes 400 ms for each request here, so a list of the 450 runners takes two seconds.
func TestAnEventRentsWithinASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var creates atomic.Int64
		w := newWorld(t, story{})
		w.cloud = fakebackend.New(fakebackend.Config{JoinAfter: time.Hour, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.CreateLease {
				creates.Add(1)
			}
			return c.Outcome
		}})
		go w.cloud.Run(t.Context())
		w.config.Groups, w.github.latency = sizes(10), 400*time.Millisecond
		for i := range 450 {
			w.github.addRunner(fmt.Sprint("other", i))
		}
		w.start()
		defer w.stop()
		time.Sleep(time.Minute)
		for jobs := int64(1); jobs <= 30; jobs++ { // at all phases of the interval, and within the time of a boot
			var event []byte
			w.github.locked(func() { event = w.github.addJob("app", queued, w.config.Groups[jobs%10].Labels...).event() })
			require.Equal(t, 200, announce(w.server, event))
			time.Sleep(time.Second)
			require.Equal(t, jobs, creates.Load())
			time.Sleep(time.Duration(w.random.IntN(12_000)) * time.Millisecond)
		}
	})
}

// A matrix may have 256 jobs, and their machines come up together.
func TestABurstStaysWithinTheSecondaryLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		s.latency = 300 * time.Millisecond
		system := s.connect().Router().System("big")
		began := time.Now()
		var machines sync.WaitGroup
		var crowded atomic.Int64
		for i := range 400 {
			machines.Go(func() { // as the scaler does it
				for name := fmt.Sprint("r", i); ; time.Sleep(10 * time.Second) {
					_, err := system.Enroll(t.Context(), name)
					if err == nil || !assert.ErrorIs(t, err, errCrowded) {
						return
					}
					crowded.Add(1)
					assert.NoError(t, system.Remove(t.Context(), name))
				}
			})
		}
		for time.Since(began) < 135*time.Second {
			_, err := system.Survey(t.Context())
			require.NoError(t, err)
			time.Sleep(5 * time.Second)
		}
		s.locked(func() { assert.Len(t, s.runners, 400) })
		machines.Wait()
		assert.Positive(t, crowded.Load())
		s.locked(func() { assert.Zero(t, s.refused) })
	})
}
