// This file has machines that answer although a list or a memo says that they do not run.

package protection_test

import (
	"context"
	"iter"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/pool"
)

// lagging lists the first machine as dead for a while, and counts those lists.
type lagging struct {
	jobworld.Backend
	w     *jobworld.World
	until time.Time
	lies  *int
}

// lag gives the next processes lists that lag for so long from now.
func lag(w *jobworld.World, d time.Duration) (lies *int) {
	lies, until := new(int), time.Now().Add(d)
	w.Wrap = func(b jobworld.Backend) jobworld.Backend { return lagging{b, w, until, lies} }
	return lies
}

func (l lagging) ListMachines(ctx context.Context, run p.RunID) iter.Seq2[p.Machine, error] {
	return func(yield func(p.Machine, error) bool) {
		for m, err := range l.Backend.ListMachines(ctx, run) {
			if m.Key.Attempt == 1 && time.Now().Before(l.until) {
				l.w.Do(func() { m.Dead = true; *l.lies++ })
			}
			if !yield(m, err) {
				return
			}
		}
	}
}

// Only the memo of the reserve says that the machine has just been started, and the next process has no reserve.
func TestADeployWithoutTheReserveKillsNoJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := jobworld.New(t, jobworld.Options{})
		w.Pool = &pool.Config{Max: 1, Reserve: 1}
		w.Start()
		w.Run(10 * time.Minute)
		go w.RunJob("a", 30*time.Minute)
		w.Run(30 * time.Second)
		require.Equal(t, [2]int{1, 1}, [2]int{w.Starts, len(w.Hosts[0].Jobs)})

		w.Pool.Reserve = 0
		lies := lag(w, 3*time.Minute)
		w.Start()
		w.Run(time.Hour)
		require.Positive(t, *lies)
		assert.Equal(t, 1, w.Done)
	})
}

// A new process of phonehome cannot check a machine until that has reported.
func TestAMachineThatAnswersOutranksAList(t *testing.T) {
	for name, c := range map[string]struct{ phonehome, drains bool }{
		"ready": {}, "draining": {drains: true}, "ready under phonehome": {phonehome: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := jobworld.New(t, jobworld.Options{Phonehome: c.phonehome})
				w.Group.Count, w.Group.Boot.StartSwactorCommand = 1, "agent"
				w.Start()
				w.Run(20 * time.Minute)
				w.Do(func() { w.Begin(w.Hosts[0], 50*time.Minute) })
				if c.drains {
					w.Deploy(func(g *p.NodeGroupSpec) { g.Count = 0 })
				}
				lies := lag(w, 40*time.Minute)
				w.Start()
				w.Run(time.Hour)
				require.Greater(t, *lies, 1)
				assert.Equal(t, 1, w.Done)
				assert.Equal(t, 1, w.Rented())
			})
		})
	}
}

// blackout lists all machines as dead from a time on. The checks of all but the survivor hang.
type blackout struct {
	jobworld.Backend
	from     time.Time
	survivor p.NodeAttemptID
}

func (b blackout) ListMachines(ctx context.Context, run p.RunID) iter.Seq2[p.Machine, error] {
	return func(yield func(p.Machine, error) bool) {
		for m, err := range b.Backend.ListMachines(ctx, run) {
			m.Dead = m.Dead || m.Key.Attempt <= b.survivor && !time.Now().Before(b.from)
			if !yield(m, err) {
				return
			}
		}
	}
}

func (b blackout) CheckNode(ctx context.Context, req p.CheckNodeRequest) error {
	takes := 100 * time.Millisecond
	if req.Key.Attempt < b.survivor && !time.Now().Before(b.from) {
		takes = time.Hour
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(takes):
		return b.Backend.CheckNode(ctx, req)
	}
}

// The checks that hang use up the time of the first list before the survivor has its turn.
func TestAMachineIsNotDeadBeforeItsCheckHasBegun(t *testing.T) {
	const count = 70
	synctest.Test(t, func(t *testing.T) {
		w := jobworld.New(t, jobworld.Options{})
		w.Group.Count = count
		from := time.Now().Add(20*time.Minute - time.Second)
		w.Wrap = func(b jobworld.Backend) jobworld.Backend { return blackout{b, from, count} }
		w.Start()
		w.Run(19 * time.Minute)
		last := slices.IndexFunc(w.Hosts, func(h *jobworld.Host) bool { return h.Key.Attempt == count })
		w.Do(func() { w.Begin(w.Hosts[last], 5*time.Minute) })
		w.Run(6 * time.Minute)
		assert.Equal(t, 1, w.Done)
		assert.Equal(t, count-1, w.Saw(p.EventAttemptFailed))
	})
}

// credulous is a backend whose checks pass for a while, whatever has become of the machine.
type credulous struct {
	jobworld.Backend
	until time.Time
}

func (c credulous) CheckNode(ctx context.Context, req p.CheckNodeRequest) error {
	if time.Now().Before(c.until) {
		return nil
	}
	return c.Backend.CheckNode(ctx, req)
}

// The machine dies at 9:30, and the next list comes at 10:00.
func TestADeadMachineStillGoes(t *testing.T) {
	for passesUntil, goneBy := range map[time.Duration]time.Duration{0: 10*time.Minute + 5*time.Second, 10*time.Minute + 10*time.Second: 11 * time.Minute, 24 * time.Hour: 23 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			w, began := jobworld.New(t, jobworld.Options{}), time.Now()
			w.Group.Count = 1
			w.Wrap = func(b jobworld.Backend) jobworld.Backend { return credulous{b, began.Add(passesUntil)} }
			w.Cloud.Script("w-0", p.CreateLease, fakebackend.SpotLoss(570*time.Second))
			w.Start()
			w.Run(570 * time.Second)
			require.Zero(t, w.Saw(p.EventAttemptFailed))
			w.Run(time.Until(began.Add(goneBy)))
			assert.Equal(t, 1, w.Saw(p.EventAttemptFailed), "checks pass for %v", passesUntil)
		})
	}
}

// The store is restored from a time when the machine was stopped. It has been started since, and has a job.
func TestAMachineThatAnswersOutranksItsMemo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := jobworld.New(t, jobworld.Options{})
		w.Pool = &pool.Config{Max: 1, Reserve: 1}
		w.Start()
		w.Run(20 * time.Minute)
		backup := new(fakebackend.Store)
		for record, err := range w.Store.Load(t.Context()) {
			require.NoError(t, err)
			require.NoError(t, backup.Commit(t.Context(), []p.Record{record}))
		}
		h := w.Host(w.Acquire("a").Key)
		require.Equal(t, 1, w.Starts)
		w.Do(func() { w.Begin(h, 30*time.Minute) })

		w.Store = backup
		w.Start()
		w.Run(time.Hour)
		assert.Equal(t, 1, w.Done)
		assert.False(t, w.Exists(h), "it is given up, because it runs although it was stopped")
	})
}
