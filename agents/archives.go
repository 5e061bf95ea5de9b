// This file keeps the archives of a group in the store, for as long as a spec needs them.

package agents

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/internal/shipping"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/format/archive"
)

var errNoFiles = errors.New("the files of the group are not in the store; deploy them again")

// offers are the archives that Ship has packed. They outlast a term.
type offers struct {
	mu      sync.Mutex
	pending []*archive.Archive // the shape has yet to get these; the oldest is first
	taken   *archive.Archive   // the last that it has got, in case the group is removed and set again
}

func hasDigest(digest string) func(*archive.Archive) bool {
	return func(a *archive.Archive) bool { return a.Digest() == digest }
}

func (o *offers) add(files *archive.Archive) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.pending = append(slices.DeleteFunc(o.pending, hasDigest(files.Digest())), files)
}

// hold keeps an archive until the shape has it, without superseding another offer.
func (o *offers) hold(files *archive.Archive) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !slices.ContainsFunc(o.pending, hasDigest(files.Digest())) {
		o.pending = slices.Insert(o.pending, 0, files)
	}
}

// find returns nil for an unknown digest.
func (o *offers) find(digest string) *archive.Archive {
	o.mu.Lock()
	defer o.mu.Unlock()
	if i := slices.IndexFunc(o.pending, hasDigest(digest)); i >= 0 {
		return o.pending[i]
	}
	if o.taken.Digest() == digest {
		return o.taken
	}
	return nil
}

// take notes the digest that the shape has, and drops the offers before it. It returns the digests that are still pending.
func (o *offers) take(digest string) (pending []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if i := slices.IndexFunc(o.pending, hasDigest(digest)); i >= 0 {
		o.taken = o.pending[i]
		o.pending = slices.Delete(o.pending, 0, i+1)
	}
	for _, files := range o.pending {
		pending = append(pending, files.Digest())
	}
	return pending
}

// archives are those of one term. Their methods wait for commits, so they must not be called under Scaler.mu.
type archives struct {
	controller *provisioning.Controller
	group      provisioning.NodeGroupID
	offers     *offers

	turn   chan struct{}               // a lock that a context can give up; it guards the rest
	stored map[string]*archive.Archive // by digest; all downloads share these
	needed []string                    // the digests that the last tidy has found in use
	kept   []string                    // and those that the last pruning has spared
	tidied int                         // how often
}

func newArchives(c *provisioning.Controller, group provisioning.NodeGroupID, offers *offers) *archives {
	return &archives{controller: c, group: group, offers: offers, turn: make(chan struct{}, 1), stored: make(map[string]*archive.Archive)}
}

func (a *archives) lock(ctx context.Context) error {
	select {
	case a.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (a *archives) unlock() { <-a.turn }

// get returns an archive once the store has it. The error wraps errNoFiles if it is neither stored nor offered.
func (a *archives) get(ctx context.Context, digest string) (files *archive.Archive, err error) {
	if digest == "" {
		return nil, errNoFiles
	}
	if err := a.lock(ctx); err != nil {
		return nil, err
	}
	defer a.unlock()
	if files = a.stored[digest]; files != nil {
		return files, nil
	}
	if files = a.offers.find(digest); files != nil {
		err = archive.Store(ctx, a.controller, a.group, files)
	} else if files, err = archive.Load(a.controller, a.group, digest); err != nil {
		err = fmt.Errorf("agents: %w: %w", errNoFiles, err)
	}
	if err != nil {
		return nil, err
	}
	a.stored[digest] = files
	return files, nil
}

// tidy stores the files of the desired spec, and deletes the archives that no spec needs.
func (a *archives) tidy(ctx context.Context) error {
	var desired string
	if shape := a.controller.Driver().ShapeOf(a.group); len(shape.Groups) > 0 {
		desired = shipping.DigestOf(shape.Groups[0].Boot)
	}
	needed := a.offers.take(desired)
	if desired != "" {
		if _, err := a.get(ctx, desired); err != nil {
			return err
		}
		needed = append(needed, desired)
	}
	return a.prune(ctx, needed)
}

// prune deletes all archives but the wanted ones and those in use. The controller goes on between the readings of its
// shape, its fallback and its nodes, so an archive goes only if two calls in a row find no need for it.
func (a *archives) prune(ctx context.Context, wanted []string) error {
	if err := a.lock(ctx); err != nil {
		return err
	}
	defer a.unlock()
	hasPruned := a.tidied > 1
	if hasPruned && len(a.kept)+len(wanted) == 0 { // most groups have no files
		return nil
	}
	needed := append(a.inUse(), wanted...)
	keep := slices.Compact(slices.Sorted(slices.Values(slices.Concat(needed, a.needed))))
	a.needed = needed
	a.tidied++
	if a.tidied == 1 || hasPruned && slices.Equal(keep, a.kept) {
		return nil
	}
	a.kept = keep
	maps.DeleteFunc(a.stored, func(digest string, _ *archive.Archive) bool { return !slices.Contains(keep, digest) })
	return archive.Prune(ctx, a.controller, a.group, keep...)
}

// inUse returns the digests of the fallback and of the nodes. The spec of any node may yet become the fallback.
func (a *archives) inUse() (digests []string) {
	add := func(boot provisioning.BootSpec) {
		if digest := shipping.DigestOf(boot); digest != "" && !slices.Contains(digests, digest) {
			digests = append(digests, digest)
		}
	}
	if fallback, has := a.controller.Fallback(a.group); has {
		add(fallback.Boot)
	}
	for _, record := range a.controller.Driver().NodesOf(a.group) {
		if n := lifecycle.FromRecord(&record); n.Phase != lifecycle.Gone {
			add(n.Spec.Boot)
		}
	}
	return digests
}

// keepArchives tidies up at the start of a term, and then in each interval.
func (l *link) keepArchives() {
	for l.ctx.Err() == nil {
		err := l.archives.tidy(l.ctx)
		if l.ctx.Err() != nil || errors.Is(err, provisioning.ErrControllerClosed) {
			return
		}
		l.mu.Lock()
		l.filesErr = err
		l.mu.Unlock()
		l.sleep(l.config.Interval, nil, nil)
	}
}
