// This file finds the listers within a backend.

package provisioning

import (
	"context"
	"errors"
	"maps"
	"slices"
)

// machineSource lists the machines of some providers.
type machineSource struct {
	list      func(ctx context.Context, run RunID) ([]Machine, error)
	providers providers
}

// listerWrapper is a backend of this package that wraps others. A type of the user that
// embeds it has its method too.
type listerWrapper interface {
	sources() (all []machineSource, unlisted providers)
}

// sourcesOf returns the listers of a backend, and the keys of a ByProvider that have none.
func sourcesOf(backend EffectBackend) (all []machineSource, unlisted providers) {
	switch b := backend.(type) {
	case Lister:
		return []machineSource{{list: func(ctx context.Context, run RunID) ([]Machine, error) { return listAll(ctx, b, run) }}}, nil
	case listerWrapper:
		return b.sources()
	}
	return nil, nil
}

// listAll returns a complete list or an error.
func listAll(ctx context.Context, lister Lister, run RunID) ([]Machine, error) {
	var machines []Machine
	for m, err := range lister.ListMachines(ctx, run) {
		if err == nil && m.Lease == "" {
			err = errors.New("provisioning: the list has a machine without a lease")
		}
		if err != nil {
			return nil, err
		}
		machines = append(machines, m)
	}
	return machines, ctx.Err() // the list may have been cut off
}

func (p ByProvider) sources() (all []machineSource, unlisted providers) {
	for _, kind := range slices.Sorted(maps.Keys(p)) {
		inner, missing := sourcesOf(p[kind])
		if p[kind] != nil && len(inner) == 0 || slices.Contains(missing, kind) {
			unlisted = append(unlisted, kind)
		}
		for _, source := range inner {
			all = append(all, machineSource{providers: providers{kind}, list: func(ctx context.Context, run RunID) ([]Machine, error) {
				machines, err := source.list(ctx, run)
				for i := range machines {
					machines[i].Provider = kind
				}
				return machines, err
			}})
		}
	}
	return all, unlisted
}

func (r *rateLimited) sources() (all []machineSource, unlisted providers) {
	all, unlisted = sourcesOf(r.backend)
	for i, source := range all {
		all[i].list = func(ctx context.Context, run RunID) ([]Machine, error) {
			if err := r.wait(ctx); err != nil {
				return nil, err
			}
			return source.list(ctx, run)
		}
	}
	return all, unlisted
}
