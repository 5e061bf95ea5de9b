// This file takes a report from the store, for a service that is stopped or stands by.

package progress

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
)

// ErrNoAccess may pass by itself, as when a service that starts has locked the store.
var ErrNoAccess = errors.New("the store cannot be read")

// ReadStored returns the report of a file, whether or not that has been in force. Only its tasks and their sidecars can be
// Settled, because nobody knows whether other machines work.
func ReadStored(ctx context.Context, file *config.File) (Report, error) {
	all, err := storage.Read(ctx, file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Report{}, fmt.Errorf("%w: %w", ErrNoAccess, err)
	}
	if all, err = all.ForRunOf(ctx, file); err != nil {
		return Report{}, err
	}
	past, err := fleet.ReadPast(ctx, all, file)
	if err != nil {
		return Report{}, err
	}
	results, err := past.TaskResults(ctx, file)
	if err != nil {
		return Report{}, err
	}
	r := Report{File: DigestOf(file.Text), TearingDown: past.TearingDown, Billed: past.Billed}
	var hasEnded func(*config.Group) bool
	var isWanted func(provisioning.NodeGroupID) bool
	isWanted = func(sidecar provisioning.NodeGroupID) bool {
		return slices.ContainsFunc(file.NeededBy(sidecar), func(user *config.Group) bool {
			if user.IsSidecar() {
				return isWanted(user.Spec.GroupID)
			}
			return !results[user.Spec.GroupID].Over && !hasEnded(user)
		})
	}
	hasEnded = func(g *config.Group) bool {
		id := g.Spec.GroupID
		if g.IsSidecar() {
			return !past.HasMachines(id) && !slices.ContainsFunc(file.NeededBy(id), func(user *config.Group) bool { return !hasEnded(user) })
		}
		isOff := g.Jobs == nil && g.Spec.Count == 0
		return results[id].Ended || isOff && !past.HasMachines(id)
	}
	// As with a service that runs, a task ends only with the sidecars that no other group needs.
	var awaitsSidecar func(*config.Group) bool
	awaitsSidecar = func(g *config.Group) bool {
		return slices.ContainsFunc(g.Needs(), func(id provisioning.NodeGroupID) bool {
			needed := file.Group(id)
			hasToGo := needed.IsSidecar() && !isWanted(id)
			return hasToGo && (past.HasMachines(id) || awaitsSidecar(needed))
		})
	}
	for _, g := range file.Groups {
		p := Group{ID: g.Spec.GroupID, Phase: Pending, Text: "needs the service"}
		if g.Task() != nil {
			result := results[p.ID]
			result.Ended = result.Ended && !awaitsSidecar(g)
			p = ofTask(g, result, Waiting)
		} else if file.HasTasks() && hasEnded(g) {
			p.Phase, p.Text = Settled, "is not needed"
		}
		r.Groups = append(r.Groups, p)
	}
	return r, nil
}
