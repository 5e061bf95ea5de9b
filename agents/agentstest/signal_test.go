package agentstest_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/agentstest"
)

// queue is a plain queue, whose workers have at most one flaw.
type queue struct {
	flaw     string
	unlisted bool

	mu      sync.Mutex
	waiting []*int
	workers map[string]*worker
	signals int
}

type worker struct {
	job            *int
	signaled, dead bool
	exited         chan struct{}
}

// change lets the workers act on what f has done.
func (q *queue) change(f func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f()
	for _, w := range q.workers {
		switch {
		case w.dead, w.job != nil:
		case w.signaled && q.flaw != "never exits":
			if q.flaw == "fetches a job before it exits" {
				q.waiting = nil
			}
			w.exit()
		case !w.signaled && len(q.waiting) > 0:
			w.job, q.waiting = q.waiting[0], q.waiting[1:]
		}
	}
}

func (w *worker) exit() {
	if !w.dead {
		w.job, w.dead = nil, true
		close(w.exited)
	}
}

func (q *queue) Survey(context.Context) (survey agents.Survey, _ error) {
	q.change(func() {
		survey = agents.Survey{Waiting: len(q.waiting), Agents: map[string]agents.State{}, CannotClose: !q.unlisted, Unlisted: q.unlisted}
		for name, w := range q.workers {
			switch {
			case q.unlisted, w.dead:
			case w.job != nil:
				survey.Agents[name] = agents.Busy
			default:
				survey.Agents[name] = agents.Idle
			}
		}
	})
	return survey, nil
}

func (q *queue) Enroll(context.Context, string) (map[string]string, error) { return nil, nil }
func (q *queue) Remove(context.Context, string) error                      { return nil }

func (q *queue) Drain(ctx context.Context, name string) error {
	survey, err := q.Survey(ctx)
	if survey.Agents[name] == agents.Busy {
		return provisioning.ErrStillWorking
	}
	return err
}

func (q *queue) start(_ context.Context, name string, _ map[string]string) (func(), error) {
	w := &worker{exited: make(chan struct{})}
	q.change(func() { q.workers[name] = w })
	return func() { q.change(w.exit) }, nil
}

func (q *queue) submit(context.Context) (func(), error) {
	job := new(int)
	q.change(func() { q.waiting = append(q.waiting, job) })
	return func() {
		q.change(func() {
			q.waiting = slices.DeleteFunc(q.waiting, func(other *int) bool { return other == job })
			for _, w := range q.workers {
				if w.job == job {
					w.job = nil
				}
			}
		})
	}, nil
}

func (q *queue) terminate(_ context.Context, name string) (exited <-chan struct{}, _ error) {
	q.change(func() {
		w := q.workers[name]
		q.signals++
		switch exited, w.signaled = w.exited, q.flaw != "ignores the signal"; q.flaw {
		case "dies":
			w.exit()
		case "gives up after 25 seconds":
			time.AfterFunc(25*time.Second, func() { q.change(w.exit) })
		case "puts its job back":
			q.waiting = append(q.waiting, w.job)
		}
	})
	return exited, nil
}

func (q *queue) check(t *testing.T) (err error) {
	q.workers = map[string]*worker{}
	synctest.Test(t, func(t *testing.T) {
		err = agentstest.Check(t.Context(), agentstest.Subject{System: q, Start: q.start, Submit: q.submit, Terminate: q.terminate})
	})
	require.Equal(t, 1, q.signals, "%v", err)
	require.Empty(t, q.waiting, q.flaw)
	for _, w := range q.workers {
		require.True(t, w.dead, q.flaw)
	}
	return err
}

func TestASoundQueuePasses(t *testing.T) {
	require.NoError(t, (&queue{}).check(t))
	require.NoError(t, (&queue{unlisted: true}).check(t))
}

func TestAWorkerMustFinishItsJobAtSIGTERM(t *testing.T) {
	for flaw, want := range map[string]string{
		"dies":                          "J2: an agent must finish its job at SIGTERM",
		"gives up after 25 seconds":     "J2: an agent must finish its job at SIGTERM",
		"puts its job back":             "J2: SIGTERM must not put the job back",
		"ignores the signal":            "J2: after SIGTERM, an agent must take no further job",
		"never exits":                   "and exit when its job is over",
		"fetches a job before it exits": "J2: after SIGTERM, an agent must leave the waiting jobs",
	} {
		for _, unlisted := range []bool{false, true} {
			require.ErrorContains(t, (&queue{flaw: flaw, unlisted: unlisted}).check(t), want, flaw)
		}
	}
}

func TestAQueueNeedsTerminate(t *testing.T) {
	for _, q := range []*queue{{}, {unlisted: true}} {
		err := agentstest.Check(t.Context(), agentstest.Subject{System: q, Start: q.start, Submit: q.submit})
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
	}
}
