// This file is "resume -force", which says that no other service has the machines of the store.

package daemon

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
	"github.com/swactor/provisioning/contrib/pgstore"
)

// ownTimeout is how long a claim waits for the store. It outlasts the lease of a leader that was killed.
const ownTimeout = 2 * pgstore.DefaultLease

func serveClaim(t *leader.Term, w http.ResponseWriter, r *http.Request) {
	control.Stream(func(ctx context.Context, _ io.Writer) error {
		slog.Info("an operator claims the machines for this service")
		return t.Claim(ctx)
	})(w, r)
}

// ClaimAlone claims and resumes the run in the store of a service that is stopped. It calls no provider, so a teardown
// that follows need not race with repairs.
func ClaimAlone(ctx context.Context, file *config.File) (err error) {
	db, err := storage.Open(ctx, file, nil)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := storage.Move(ctx, file, db); err != nil {
		return err
	}
	store, err := ownWithin(ctx, db, ownTimeout)
	if errors.Is(err, provisioning.ErrInUse) {
		return errors.New("another process has the store; give this command on the host that leads")
	} else if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Release()) }()
	candidate, err := fleet.AssembleToStart(ctx, file.ForTeardown(), store.View, fleet.Options{IdentityDir: file.State, KeepsUserData: true, TearsDown: true})
	if err != nil {
		return err
	}
	defer candidate.Close()
	settings := candidate.ControllerConfig(store.Store)
	settings.Context = store.Lease
	c, err := provisioning.NewController(settings)
	if err != nil {
		return err
	}
	if err = c.Claim(ctx); err == nil {
		err = c.Resume(ctx)
	}
	_, closeErr := c.Close(ctx)
	return errors.Join(err, closeErr)
}

func ownWithin(ctx context.Context, db storage.Database, timeout time.Duration) (*storage.Ownership, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return db.Own(ctx)
}
