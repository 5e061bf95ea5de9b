// This file lets a tenant look at the store before its controller is made, because what it asks of that controller may
// depend on what is deployed.

package provisioning

import (
	"context"
	"slices"
	"sync/atomic"
)

// A preparer is the hook of core.Seam.BeforeStart.
type preparer = func(own *ControllerConfig, memos func() (memoReader, error)) error

func (rootSeam) BeforeStart(c *ControllerConfig, prepare preparer) {
	c.preparers = append(slices.Clip(c.preparers), prepare)
}

// prepare calls the preparers. The caller has to store the new controller in the result.
func (c *ControllerConfig) prepare() (made *atomic.Pointer[Controller], faults []error) {
	made = new(atomic.Pointer[Controller])
	if c.host.OnlyChecks || len(c.preparers) == 0 {
		return made, nil
	}
	store, timeouts := c.Store, Config{StoreTimeout: c.StoreTimeout}
	if isNil(store) {
		store = NoStore
	}
	memos := func() (memoReader, error) {
		if controller := made.Load(); controller != nil {
			return controller, nil
		}
		ctx, cancel := timeouts.storeContext(context.Background(), timeoutsPerLoad)
		defer cancel()
		return memosInStore(ctx, store)
	}
	for _, prepare := range c.preparers {
		faults = append(faults, prepare(c, memos))
	}
	return made, faults
}
