// Package timers_test checks what becomes of the timers of a node while the service cannot act.
package timers_test

import (
	"context"
	"errors"
	"os"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// limit is that of every timer here.
const limit = 30 * time.Minute

// service has one machine in a fixed group. Its loop can end and begin again.
type service struct {
	*jobworld.World
	endLoop func()
}

func inService(t *testing.T, story func(s *service)) {
	synctest.Test(t, func(t *testing.T) {
		s := &service{World: jobworld.New(t, jobworld.Options{})}
		s.Group.Count, s.Group.Health.ToleranceSeconds, s.MayKill = 1, int(limit.Seconds()), true
		s.Config.Retry = p.RetryPolicy{BootstrapTimeout: limit, DrainTimeout: limit}
		story(s)
	})
}

func (s *service) open() {
	process := s.NewProcess()
	process.Open(process.Config)
	s.beginLoop()
}

func (s *service) beginLoop() {
	ctx, cancel := context.WithCancel(s.Process().Context)
	ended, c := make(chan error, 1), s.Controller()
	go func() { ended <- c.Run(ctx) }()
	s.endLoop = func() { cancel(); require.NoError(s.T, <-ended) }
}

// until returns how long it takes until the next event of a kind.
func (s *service) until(kind p.EventKind) time.Duration {
	began := time.Now()
	for s.Saw(kind) == 0 && time.Since(began) < 2*limit {
		s.Run(time.Minute)
	}
	require.Positive(s.T, s.Saw(kind), "the timer never ends")
	return time.Since(began)
}

// cut lets the first machine answer nothing.
func (s *service) cut(is bool) { s.Do(func() { s.Hosts[0].Cut = is }) }

// timers begin a timer whose machine hangs, and return the event with which it ends.
var timers = map[string]func(*service) p.EventKind{
	"drain": func(s *service) p.EventKind {
		s.open()
		s.Run(5 * time.Minute)
		s.Do(func() { s.Begin(s.Hosts[0], 24*time.Hour) })
		s.Deploy(func(g *p.NodeGroupSpec) { g.Count = 0 })
		s.Run(time.Second)
		s.cut(true)
		return p.EventDrainExpired
	},
	"boot": func(s *service) p.EventKind {
		s.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == p.StartBootstrap {
				return fakebackend.Ambiguous()
			}
			return c.Outcome
		}
		s.open()
		return p.EventAttemptFailed
	},
	"suspicion": func(s *service) p.EventKind {
		s.open()
		s.Run(5 * time.Minute)
		s.cut(true)
		return p.EventAttemptFailed
	},
	"trial": func(s *service) p.EventKind {
		s.open()
		s.Run(5 * time.Minute)
		s.SetImage("v2")
		s.Run(4 * time.Minute)
		return p.EventFallbackChanged
	},
}

const interruption = 2 * time.Hour

// interruptions are in the order of the table's columns.
var interruptions = []struct {
	name      string
	interrupt func(*service)
}{
	{"store fails", func(s *service) {
		s.Store.Fail(errors.New("the store is down"))
		s.Run(interruption)
		require.Positive(s.T, s.Saw(p.EventStoreFailed))
		s.Store.Fail(nil)
	}},
	{"between Runs", func(s *service) { s.endLoop(); s.Run(interruption); s.beginLoop() }},
	{"between processes", func(s *service) { s.Process().Kill(); s.Run(interruption); s.open() }},
	{"pause", func(s *service) {
		require.NoError(s.T, s.Controller().PauseAll(s.T.Context()))
		s.Run(interruption)
		require.NoError(s.T, s.Controller().Resume(s.T.Context()))
	}},
}

// Each cell of the table at Controller.ActiveTime is played with a machine that hangs.
func TestTheTableOfTimers(t *testing.T) {
	source, err := os.ReadFile("../../../../../controller_tenant.go")
	require.NoError(t, err)
	var rows [][]string
	for _, line := range regexp.MustCompile(`(?m)^//\t(.*  .*)$`).FindAllStringSubmatch(string(source), -1) {
		rows = append(rows, regexp.MustCompile(`  +`).Split(line[1], -1))
	}
	require.Len(t, rows, 1+len(timers))
	for _, row := range rows[1:] {
		require.Len(t, row, 1+len(interruptions))
		for i, column := range interruptions {
			require.Equal(t, column.name, rows[0][1+i])
			t.Run(row[0]+"/"+column.name, func(t *testing.T) {
				inService(t, func(s *service) {
					end := timers[row[0]](s)
					s.Run(3 * time.Minute)
					require.Zero(t, s.Saw(end))
					column.interrupt(s)
					left := s.until(end)
					require.Contains(t, []string{"stands still", "first minute", "counts", "if it hangs"}, row[1+i])
					if row[1+i] == "stands still" || row[1+i] == "first minute" {
						require.Greater(t, left, limit-10*time.Minute)
					} else {
						require.Less(t, left, 12*time.Minute) // a trial waits for the news after the second list of a process
					}
				})
			})
		}
	}
}

func TestTheActiveTime(t *testing.T) {
	for _, column := range interruptions {
		t.Run(column.name, func(t *testing.T) {
			inService(t, func(s *service) {
				s.open()
				s.Run(time.Hour)
				require.InDelta(t, time.Hour, s.Controller().ActiveTime(), float64(time.Second))
				column.interrupt(s)
				s.Run(time.Hour)
				want := 2*time.Hour + time.Minute
				if column.name == "pause" {
					want = 2*time.Hour + interruption
				}
				// It may take a minute to notice that the store fails, or that it is back.
				require.InDelta(t, want, s.Controller().ActiveTime(), float64(time.Minute+time.Second))
			})
		})
	}
}

func TestTheActiveTimeStandsStillInACommitThatHangs(t *testing.T) {
	inService(t, func(s *service) {
		s.Config.StoreTimeout = -1
		s.open()
		s.Run(10 * time.Minute)
		before := s.Controller().ActiveTime()
		s.CommitTime = time.Hour
		s.Run(30 * time.Minute)
		during := s.Controller().ActiveTime()
		require.LessOrEqual(t, during-before, 2*time.Minute)
		s.CommitTime = 0
		s.Run(40 * time.Minute)
		require.InDelta(t, 9*time.Minute+30*time.Second, s.Controller().ActiveTime()-during, float64(time.Minute))
	})
}
