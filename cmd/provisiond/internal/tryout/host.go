// This file runs the controller of a tryout.

package tryout

import (
	"context"
	"net/http"
	"path/filepath"
	"slices"
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/cmd/provisiond/internal/ledger"
	"github.com/swactor/provisioning/cmd/provisiond/internal/ports"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// host is the small service to which the machine of a tryout reports. It has no standby, no reload and no page.
type host struct {
	file      *config.File
	leader    leader.Leader
	ports     *ports.Ports
	teardowns chan chan<- error // each request has room for its answer
	isDeaf    bool              // the service has the port, so no machine can report
}

func newHost(file *config.File) *host {
	h := &host{file: file, teardowns: make(chan chan<- error)}
	h.leader.Ledger, h.leader.SkipsDrain = new(ledger.Ledger), wasNeverReady
	h.leader.Claims = true // its run has a random name, and a copy of its store is refused
	h.ports = ports.New(h.leader.Access.Load)
	return h
}

// wasNeverReady reports whether a machine cannot have a job. If it has never reported, its drain would last for hours.
func wasNeverReady(n provisioning.ManagedNode) bool { return lifecycle.FromRecord(&n).ReadyAt.IsZero() }

// lacksJobSystem chooses the machines whose drain would only wait, because nobody can ask them to finish their work. file may be nil.
func lacksJobSystem(file *config.File) func(provisioning.ManagedNode) bool {
	return func(n provisioning.ManagedNode) bool {
		hasJobs := func(g *config.Group) bool {
			return g.Spec.GroupID == lifecycle.FromRecord(&n).Spec.GroupID && g.Jobs != nil
		}
		return wasNeverReady(n) || file == nil || !slices.ContainsFunc(file.Groups, hasJobs)
	}
}

// run returns nil when ctx ends, and [leader.ErrTornDown] after a teardown.
func (h *host) run(ctx context.Context) (err error) {
	defer func() { h.ports.Close(err) }()
	open := sync.OnceValue(func() error { return h.ports.OpenHome(h.file, http.HandlerFunc(h.leader.ServeMachines)) })
	db := storage.BoltFile(filepath.Join(h.file.State, statedir.TryoutStore))
	return h.leader.Run(ctx, db, func(ctx context.Context) error { return h.lead(ctx, open) })
}

func (h *host) lead(ctx context.Context, openPort func() error) error {
	// Its identity is its own too. A missing one of the real run must not be drawn anew without a look at its store.
	c, err := fleet.AssembleToStart(ctx, h.file, h.leader.Store().View, fleet.Options{IdentityDir: filepath.Join(h.file.State, statedir.TryoutDir),
		Spare: h.leader.Access.Load(), Adjust: OneWarmMachine, TearsDown: h.leader.TearsDown()})
	if err != nil {
		return err
	}
	if h.isDeaf {
		h.leader.SkipsDrain, openPort = lacksJobSystem(c.Past.Last()), func() error { return nil }
	}
	t, err := h.leader.Begin(ctx, c, openPort)
	if err != nil {
		return err
	}
	if !h.isDeaf {
		ports.NotifyReady()
	}
	for {
		select {
		case <-ctx.Done():
			return h.leader.Finish(t, nil)
		case err := <-h.ports.Failed:
			return h.leader.Finish(t, err)
		case err := <-t.Ended:
			return h.leader.Finish(t, err)
		case answer := <-h.teardowns:
			answer <- h.leader.TearDown(ctx, t)
		}
	}
}
