// This file tests a provider whose creates take longer than the limits of the pool and the controller.

package pool_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/jobworld"
	. "github.com/swactor/provisioning/pool"
)

// cloning is a provider that copies a disk for each machine. Until that is done, a repeated create says that it
// is still at work. Only an ordinary create then powers the machine on, as with vSphere.
type cloning struct {
	jobworld.Backend
	w      *world
	takes  func(nth int) time.Duration
	doneAt map[p.ExternalKey]time.Time
}

func (c cloning) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	doneAt := jobworld.Read(c.w.World, func() time.Time {
		if c.doneAt[req.Key].IsZero() && !req.AdoptOnly {
			c.doneAt[req.Key] = time.Now().Add(c.takes(len(c.doneAt)))
		}
		return c.doneAt[req.Key]
	})
	switch {
	case time.Now().Before(doneAt):
		return p.CreateLeaseResult{}, p.Ambiguous(errors.New("the clone is under way"))
	case req.AdoptOnly && !doneAt.IsZero() && c.w.Cloud.CreatedKey(req.Key) == 0:
		return p.CreateLeaseResult{Lease: p.ProviderLeaseID(req.Key.Token())}, nil
	}
	return c.Backend.CreateLease(ctx, req)
}

// Each job earns a second try, but no create is given up while it is needed.
func TestSlowCreatesAreKeptWhileJobsWait(t *testing.T) {
	for _, usual := range []time.Duration{20 * time.Minute, 40 * time.Minute} {
		play(t, Config{Max: 12}, func(t *testing.T, w *world) {
			clones := make(map[p.ExternalKey]time.Time)
			takes := func(nth int) time.Duration { return usual + time.Duration(nth%4)*time.Minute }
			w.Wrap = func(b jobworld.Backend) jobworld.Backend { return cloning{b, w, takes, clones} }
			w.start()
			for _, job := range w.stream(4, 0, task{patience: 3 * time.Hour, takes: 2 * time.Hour}) {
				assert.Less(t, job.waited, usual+7*time.Minute)
			}
			assert.Len(t, clones, 8)
			assert.Zero(t, w.saw(p.EventAttemptFailed))
		})
	}
}
