// This file competes for the store, and runs a manager of package clusters while this process has it.

package kube

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/contrib/kube/internal/secretstore"
	"github.com/swactor/provisioning/internal/conditions/wording"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/phonehome"
)

// openTimeout limits one try to take the store over, which reads all of it.
const openTimeout = time.Minute

// A term is the time for which this process leads. Its fields do not change once it has begun.
type term struct {
	*clusters.Manager
	store   *secretstore.Store
	life    context.Context // ends with the term
	beganAt time.Time

	// Both are nil without Config.Phonehome.
	home    *home
	handler http.Handler

	reports reportWatch

	// backends has the EffectBackend of each cluster by its name, because the hook Configure may choose one.
	backends sync.Map
}

// campaign leads whenever it can, until ctx ends.
func (f *Fleets) campaign(ctx context.Context) {
	opener := secretstore.NewOpener(secretstore.Config{
		Reader: f.mgr.GetAPIReader(),
		Writer: f.mgr.GetClient(),
		Key:    f.config.storeKey(),
		Kind:   f.kindName(),
		Lease:  f.config.Lease,
	})
	var failingSince time.Time
	for {
		err := f.tryToLead(ctx, opener)
		if ctx.Err() != nil {
			return
		}
		obstacle := f.obstacleOf(err)
		if obstacle == nil {
			failingSince = time.Time{}
		} else if failingSince.IsZero() {
			failingSince = time.Now()
		}
		if obstacle == nil || time.Since(failingSince) >= f.graceOf(obstacle) {
			f.setObstacle(obstacle)
		}
		if !sleep(ctx, f.config.Lease/15) {
			return
		}
	}
}

// graceOf returns how long an obstacle has to last before it is shown. Another process may still lead while a request of this
// one fails, and the owner of a deleted store leads until its next renewal. Their writes would undo each other.
func (f *Fleets) graceOf(obstacle *verdict) time.Duration {
	if obstacle.Reason == NoLeader || obstacle.Reason == NewStore {
		return f.config.Lease / 2
	}
	return 0
}

// tryToLead returns why this process could not lead, or no longer does.
func (f *Fleets) tryToLead(ctx context.Context, opener *secretstore.Opener) error {
	limited, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	store, err := opener.Open(limited)
	if err != nil {
		return err
	}
	err = f.lead(ctx, store)
	if errors.Is(err, provisioning.ErrFenced) && ctx.Err() == nil {
		f.log().Warn("this process no longer leads", "error", err)
	}
	if closeErr := store.Close(); closeErr != nil {
		f.log().Warn("the store cannot be handed over, so the next leader waits for the end of the lease", "error", closeErr)
	}
	return err
}

// lead runs a manager until ctx or the lease ends.
func (f *Fleets) lead(ctx context.Context, store *secretstore.Store) error {
	life, end := context.WithCancelCause(ctx)
	defer end(nil)
	t := &term{store: store, life: life}
	config := f.withHooks(t, f.config.Clusters)
	config.Store = store

	var err error
	if f.config.Phonehome != nil {
		t.home, err = f.openHome(life, store)
		if err != nil {
			return err
		}
		defer t.home.close()
		config.Backend = t.home.limited
		config.Logs = t.home.logs
	}
	t.Manager, err = clusters.Open(seam.WithWording(life, wording.Kubectl), config)
	if err != nil {
		return err
	}
	if t.home != nil {
		t.handler = t.Handler(t.home.backend)
	}

	t.beganAt = time.Now()
	f.term.Store(t)
	defer f.term.Store(nil)
	if t.home != nil {
		t.home.serve(f, end)
		stopKeeping := f.keepIdentity(ctx, t)
		defer stopKeeping()
	}
	f.log().Info("this process leads")
	f.obstacle.Store(nil)
	f.objects.wakeAll()
	return cmp.Or(t.Run(life), context.Cause(life))
}

// obstacleOf returns what the objects show after a failure to lead, or nil if another process may lead instead.
func (f *Fleets) obstacleOf(err error) *verdict {
	store := f.config.storeKey()
	unconfirmed, isNew := errors.AsType[*secretstore.UnconfirmedError](err)
	other, isOfOtherKind := errors.AsType[*secretstore.OtherKindError](err)
	switch {
	case errors.Is(err, provisioning.ErrInUse), errors.Is(err, provisioning.ErrFenced):
		return nil
	case isNew:
		confirm := annotateCommand("secret", store, secretstore.ConfirmAnnotation+"="+string(unconfirmed.UID))
		return blocked(NewStore, "the operator has no records, so it calls no provider yet").
			offer(f.restoreRemedy("if it has had machines before, restore its store and its identity from a backup")).
			offer(remedy{text: "if this is its first start, or there is no backup, confirm the new store. " +
				"An object that has lost its annotation " + RunAnnotation + " may then get new machines with empty disks", command: confirm})
	case isOfOtherKind:
		rename := annotateCommand("secret", store, secretstore.KindAnnotation+"="+f.kindName())
		return blocked(NoLeader, "the store %s belongs to the kind %.300q", store, other.Kind).
			offer(remedy{text: "give this operator another name or namespace"}).
			offer(remedy{text: "if the kind has only been renamed, and its old operator has stopped, give the store to the new one", command: rename})
	case errors.Is(err, provisioning.ErrStoreCorrupt):
		return blocked(StoreUnreadable, "%v", err).
			offer(f.restoreRemedy("restore all parts of the store from one backup")).
			offer(remedy{text: "without a backup, begin a new store, into which the objects adopt their machines", command: deleteCommand("secret", store)})
	case errors.Is(err, provisioning.ErrStoreVersion):
		return blocked(StoreUnreadable, "%v; deploy the later release of the operator again", err)
	case errors.Is(err, phonehome.ErrIdentityLost), errors.Is(err, phonehome.ErrIdentityDamaged):
		return blocked(IdentityLost, "%v", err).offer(f.restoreRemedy("restore the secret " + f.config.identityKey().Name + " from a backup"))
	}
	return stalled(NoLeader, "the operator cannot take the lead, so the machines run unattended: %v", err)
}

// setObstacle logs and shows each new reason.
func (f *Fleets) setObstacle(obstacle *verdict) {
	was := f.obstacle.Swap(obstacle)
	if obstacle == nil || was != nil && was.text() == obstacle.text() {
		return
	}
	f.log().Warn(obstacle.text(), "reason", obstacle.Reason)
	f.objects.wakeAll()
}

// sleep reports whether ctx has outlasted d.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
