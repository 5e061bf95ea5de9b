// This file compares controllers whose provider shares its lists with the same controllers at one that does not.

package fleet

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/sharedlist"
)

const listedRuns = 50

func nthRun(i int) provisioning.RunID { return provisioning.RunID(fmt.Sprint("r", i)) }

type machinesByRun = map[provisioning.RunID][]provisioning.Machine

// listed is a provider whose reads take a moment.
type listed struct {
	*fakebackend.Backend
	lists        *sharedlist.Group[machinesByRun] // nil if each run reads for itself
	reads        atomic.Int64
	hangs, fails atomic.Bool // the next read
	limiter      clusterworld.Limiter
	limited      provisioning.EffectBackend // only counts the turns

	mu      sync.Mutex
	changes map[int64]int // creates and destroys, by the second
}

func (p *listed) read(ctx context.Context, runs []provisioning.RunID) (machinesByRun, error) {
	p.reads.Add(1)
	if p.hangs.Swap(false) {
		<-ctx.Done()
		return nil, ctx.Err()
	} else if p.fails.Swap(false) {
		return nil, errors.New("bad gateway")
	}
	found := make(machinesByRun)
	for _, run := range runs {
		for m, err := range (fakebackend.Lister{Backend: p.Backend}).ListMachines(ctx, run) {
			if err != nil {
				return nil, err
			}
			found[run] = append(found[run], m)
		}
	}
	select {
	case <-time.After(200 * time.Millisecond):
	case <-ctx.Done():
	}
	return found, ctx.Err()
}

func (p *listed) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		var found machinesByRun
		var err error
		if p.lists != nil {
			found, err = p.lists.Do(ctx, run, p.read)
		} else {
			found, err = p.read(ctx, []provisioning.RunID{run})
		}
		if err != nil {
			yield(provisioning.Machine{}, err)
			return
		}
		for _, m := range found[run] {
			if !yield(m, nil) {
				return
			}
		}
	}
}

func (p *listed) noteChange(c fakebackend.Call) fakebackend.Outcome {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.Kind == provisioning.CreateLease || c.Kind == provisioning.DestroyLease {
		p.changes[time.Now().Unix()]++
	}
	return c.Outcome
}

func (p *listed) add(t *testing.T, i int) *provisioning.Controller {
	shape := shapeOf(3)
	shape.RunID = nthRun(i)
	return runController(t, provisioning.ControllerConfig{Backend: p.limited, Store: new(fakebackend.Store), Shape: shape})
}

// aloneAndShared plays a story at both providers, once all runs have found their phase.
func aloneAndShared[Result any](t *testing.T, story func(*testing.T, *listed) Result) (alone, shared Result) {
	at := func(lists *sharedlist.Group[machinesByRun]) (result Result) {
		synctest.Test(t, func(t *testing.T) {
			p := &listed{lists: lists, changes: make(map[int64]int)}
			p.Backend, p.limited = fakebackend.New(fakebackend.Config{OnCall: p.noteChange}), provisioning.RateLimited(p, &p.limiter)
			go p.Run(t.Context())
			for i := range listedRuns {
				p.add(t, i)
				time.Sleep(7 * time.Second)
			}
			time.Sleep(20 * time.Minute)
			p.reads.Store(0)
			result = story(t, p)
		})
		return result
	}
	alone, shared = at(nil), at(new(sharedlist.Group[machinesByRun]))
	t.Logf("alone %v, shared %v", alone, shared)
	return alone, shared
}

func TestSharedListsTakeOneReadAndOneTurn(t *testing.T) {
	alone, shared := aloneAndShared(t, func(t *testing.T, p *listed) int {
		before := p.limiter.Turns()
		time.Sleep(3 * provisioning.DefaultInventoryInterval)
		require.EqualValues(t, p.reads.Load(), p.limiter.Turns()-before)
		return int(p.reads.Load())
	})
	require.Equal(t, 3*listedRuns, alone)
	require.Equal(t, 3, shared)
}

func TestSharedListsStayTogetherAfterAFailure(t *testing.T) {
	_, shared := aloneAndShared(t, func(t *testing.T, p *listed) int {
		p.fails.Store(true)
		time.Sleep(3 * provisioning.DefaultInventoryInterval)
		require.False(t, p.fails.Load())
		return int(p.reads.Load())
	})
	require.LessOrEqual(t, shared, 5)
}

func TestSharedListsThatHangDelayNoNewCluster(t *testing.T) {
	alone, shared := aloneAndShared(t, func(t *testing.T, p *listed) time.Duration {
		p.hangs.Store(true)
		within(t, time.Hour, "the next read", func() bool { return !p.hangs.Load() })
		began := time.Now()
		require.NoError(t, p.add(t, listedRuns).WaitConverged(t.Context(), 0))
		return time.Since(began)
	})
	require.LessOrEqual(t, shared, alone+time.Second)
}

func TestSharedListsCauseNoBurstOfRepairs(t *testing.T) {
	alone, shared := aloneAndShared(t, func(t *testing.T, p *listed) (peak int) {
		require.Equal(t, listedRuns, p.Kill("g-0"))
		within(t, time.Hour, "the repairs", func() bool { return p.Created("g-0") == 2*listedRuns })
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, n := range p.changes {
			peak = max(peak, n)
		}
		return peak
	})
	require.LessOrEqual(t, shared, 3*alone, "creates and destroys in one second")
}

func TestSharedListsFindTroubleAsSoon(t *testing.T) {
	verify.Slow(t)
	for _, what := range []string{"leaked", "vanished", "dead"} {
		for _, fails := range []bool{false, true} {
			t.Run(fmt.Sprint(what, "/a read fails=", fails), func(t *testing.T) {
				alone, shared := aloneAndShared(t, func(t *testing.T, p *listed) (mean time.Duration) {
					if what == "leaked" { // end the first attempts
						p.Kill("g-0")
						time.Sleep(10 * time.Minute)
					}
					p.fails.Store(fails)
					took := make(chan time.Duration)
					for i := range listedRuns {
						at := time.Duration(i*17%listedRuns) * provisioning.DefaultInventoryInterval / listedRuns
						time.AfterFunc(at, func() { took <- p.timeToMend(nthRun(i), what) })
					}
					for range listedRuns {
						mean += <-took / listedRuns
					}
					return mean
				})
				require.Less(t, alone, 20*time.Minute)
				require.LessOrEqual(t, shared, alone+45*time.Second)
			})
		}
	}
}

// timeToMend lets something happen to a machine of a run. It gives up after an hour.
func (p *listed) timeToMend(run provisioning.RunID, what string) time.Duration {
	slot, began := fakebackend.InRun(run, "g-0"), time.Now()
	isMended := func() bool { return p.Created(slot) == 2 }
	switch what {
	case "leaked":
		p.Add(provisioning.ExternalKey{Run: run, Node: "g-0", Attempt: 1})
		isMended = func() bool { return p.Live(slot) == 1 }
	case "vanished":
		p.Remove(slot)
	case "dead":
		p.Kill(slot)
	}
	for !isMended() && time.Since(began) < time.Hour {
		time.Sleep(5 * time.Second)
	}
	return time.Since(began)
}
