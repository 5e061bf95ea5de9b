// This file refuses two Fleets that cannot work side by side in one manager.

package kube

import (
	"reflect"
	"slices"
	"sync"
)

// enrolled has the Fleets of this process whose managers have not stopped. A manager cannot be asked for its runnables.
var enrolled struct {
	mu  sync.Mutex
	all []*Fleets
}

// enroll compares f with the other Fleets of its manager, and adds it to them unless there is a conflict.
func (f *Fleets) enroll() error {
	enrolled.mu.Lock()
	defer enrolled.mu.Unlock()
	for _, other := range enrolled.all {
		switch {
		case !f.sharesManagerWith(other):
		case other.config.storeKey() == f.config.storeKey():
			return configError("the kind %s already has the name %q", other.kindName(), f.config.Name)
		case other.config.Phonehome != nil && f.config.Phonehome != nil:
			// Each kind has its own lease, so their leaders may be different replicas. But a pod has only one readiness.
			return configError("the kind %s already uses phonehome in this manager; give each such kind its own Deployment", other.kindName())
		}
	}
	enrolled.all = append(enrolled.all, f)
	return nil
}

func (f *Fleets) withdraw() {
	enrolled.mu.Lock()
	defer enrolled.mu.Unlock()
	enrolled.all = slices.DeleteFunc(enrolled.all, func(other *Fleets) bool { return other == f })
}

// sharesManagerWith is false for a wrapper of a manager that cannot be compared.
func (f *Fleets) sharesManagerWith(other *Fleets) bool {
	return reflect.ValueOf(f.mgr).Comparable() && f.mgr == other.mgr
}
