// Package examine looks at a file from outside the service: for check, before a tryout, and for plan while the service
// is stopped. It does the examination of a start, without its effects.
//
// It writes nothing to the store or the state directory, and rents nothing.
package examine

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
)

// Examiner has what a file is compared with.
type Examiner struct {
	IdentityDir string
	Store       provisioning.Store         // nil if there is none to go by
	Reloads     []provisioning.NodeGroupID // as with "reload GROUP"
	beginsRun   bool                       // as with "run -until-done"
}

// Examine returns the findings of a file, and its candidate, which is closed. The error says why the file could not run at all.
func (e Examiner) Examine(ctx context.Context, file *config.File) (*fleet.Candidate, []findings.Finding, error) {
	dir, err := os.MkdirTemp("", "provisiond")
	if err != nil {
		return nil, nil, err
	}
	defer os.RemoveAll(dir)
	store := e.Store
	if store == nil {
		store = storage.Snapshot(nil)
	}
	// Without a state directory, this probably runs in a pipeline that shares the database of the service.
	isElsewhere := !statedir.Exists(e.IdentityDir)
	c, err := fleet.Assemble(ctx, file, store, fleet.Options{IdentityDir: e.IdentityDir, Scratch: statedir.Scratch(dir),
		KeepsUserData: file.Store.Postgres.IsSet() && !e.beginsRun, IdentityIsElsewhere: isElsewhere, Reads: e.Reloads, BeginsRun: e.beginsRun})
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()
	found := c.ExamineForCheck(ctx, e.Store)
	if c.Past.Billed > 0 && isElsewhere {
		found = append(found, findings.Finding{Subject: statedir.Identity, Err: fmt.Errorf("there is no state directory %s, so the identity is not checked; "+
			"that is fine for a test of the file, but to run the service here, first copy %s from the host that has rented the machines", e.IdentityDir, statedir.Identity)})
	}
	return c, found, nil
}

// WithState examines a file with the store from which the next start would continue. reloads is that of [Examiner].
func WithState(ctx context.Context, file *config.File, reloads ...provisioning.NodeGroupID) (*fleet.Candidate, []findings.Finding, error) {
	return Examiner{Reloads: reloads}.withState(ctx, file)
}

// AsJob is [WithState] for a start by "run -until-done", which deploys all directories unless it resumes a run.
func AsJob(ctx context.Context, file *config.File) (*fleet.Candidate, []findings.Finding, error) {
	return Examiner{beginsRun: true}.withState(ctx, file)
}

func (e Examiner) withState(ctx context.Context, file *config.File) (*fleet.Candidate, []findings.Finding, error) {
	view, ofStore := lookAtStore(ctx, file)
	e.IdentityDir, e.Store = file.State, view
	c, found, err := e.Examine(ctx, file)
	return c, slices.Concat(found, ofStore, storage.TryoutFindings(ctx, file.State)), err
}

// StoredMemberships is for a teardown while the service is stopped. Without a store that can be read it goes by the
// file alone, and the teardown then reports that fault.
func StoredMemberships(ctx context.Context, file *config.File) fleet.Memberships {
	p, err := fleet.ReadPast(ctx, outsideView{file}, file)
	if err != nil {
		return fleet.MembershipsOf(file.Groups)
	}
	return fleet.MembershipsOf(slices.Concat(file.Groups, p.Groups()))
}

// lookAtStore returns the store, or nil if it cannot be read.
func lookAtStore(ctx context.Context, file *config.File) (provisioning.Store, []findings.Finding) {
	found, view := findings.Finding{Subject: statedir.Store, Title: "the store"}, outsideView{file}
	if refusal := storage.Check(ctx, file); refusal != nil {
		found.Err, found.Fails = refusal, true
		return nil, []findings.Finding{found}
	}
	billed, err := provisioning.BilledInStore(ctx, view)
	switch {
	case err == nil:
		found.Summary = display.MachinesAre(len(billed)) + " on record"
		return view, []findings.Finding{found}
	case errors.Is(err, provisioning.ErrStoreCorrupt), errors.Is(err, provisioning.ErrStoreVersion):
		found.Err, found.Fails = err, true
	default: // it may only be that another user than that of the service looks
		found.Err = fmt.Errorf("the file is not compared with the store and its machines, because the store cannot be read: %w", err)
	}
	return nil, []findings.Finding{found}
}

// outsideView is the store as a command sees it. Each Load reads it anew, and commits are dropped.
type outsideView struct{ file *config.File }

func (v outsideView) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	all, err := v.read(ctx)
	if err != nil {
		return func(yield func(provisioning.Record, error) bool) { yield(provisioning.Record{}, err) }
	}
	return all.Load(ctx)
}

func (outsideView) Commit(context.Context, []provisioning.Record) error { return nil }

func (v outsideView) read(ctx context.Context) (storage.Snapshot, error) {
	all, err := control.ReadStore(ctx, v.file)
	if err != nil || len(all) == 0 { // without records, it has never run
		return nil, err
	} else if !v.file.Store.Postgres.IsSet() {
		return all.ForRunOf(ctx, v.file)
	}
	// A start does not move the store.db of another run into the database.
	if run, err := fleet.RunOf(ctx, all); err != nil || run != v.file.Run {
		return nil, err
	}
	return all, nil
}
