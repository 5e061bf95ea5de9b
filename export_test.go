package provisioning

import (
	"context"
	"fmt"
	"reflect"
	"time"
)

// These functions are for tests outside the package, which can import fakebackend.

// NewEffect returns an effect on the slot of spec.
func NewEffect(op OperationID, kind OperationKind, key ExternalKey, spec LogicalNodeSpec) Effect {
	return Effect{Operation: op, Kind: kind, Key: key, template: spec.template(), index: spec.Index}
}

// FoldOnly is foldOnly.
func (d *ClusterDriver) FoldOnly(now time.Time) error { return d.foldOnly(now) }

// FoldEach folds the observations in the inbox into a copy of the state, as the next
// pass will. It leaves out the last ones, as many as but says. It calls look with the
// copy after every fold that changed something.
func (d *ClusterDriver) FoldEach(now time.Time, but int, look func(*ClusterState) error) error {
	waiting := d.inbox.list()
	waiting = waiting[:max(0, len(waiting)-but)]
	if len(waiting) == 0 {
		return nil
	}
	state, at := d.cluster.state.Clone(), d.tickAt(now)
	for _, o := range waiting {
		if o.Kind == MachinesListed { // only a cluster can fold it, and later folds depend on it
			return nil
		}
		n := state.find(o.Node)
		if n == nil {
			continue
		}
		was := n.clone()
		n.fold(&o, d.cluster.state.find(o.Node).group.tracker.policy, at)
		if reflect.DeepEqual(was, n.clone()) {
			continue
		}
		if err := look(state); err != nil {
			return fmt.Errorf("folding %v of %s#%d: %w", o.Kind, o.Node, o.Attempt, err)
		}
	}
	return nil
}

func (d *ClusterDriver) foldOnly(now time.Time) error {
	return d.foldOnlyAt(context.Background(), &now)
}

func (b *inbox) len() int { return len(b.list()) }

func (b *inbox) list() (all []Observation) {
	for o := range b.all() {
		all = append(all, *o)
	}
	return all
}
