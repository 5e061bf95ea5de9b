// This file reads the store of a manager of package clusters, which holds the records of many runs.

package provisioning

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning/internal/managerstore"
	"github.com/swactor/provisioning/internal/seam"
)

// managerStoreError refuses such a store to a reader of one run.
type managerStoreError struct{}

func (managerStoreError) Error() string {
	return "provisioning: the store holds the clusters of a manager, and not a single run; open it with package clusters"
}

// Unwrap includes ErrStoreCorrupt, which stands for anything that is not the store of a run.
func (managerStoreError) Unwrap() []error { return []error{ErrInvalidConfig, ErrStoreCorrupt} }

// managedRuns is a store whose Load sets the records of a manager aside, and yields only the others.
type managedRuns struct {
	Store
	records map[string][]Record // of each controller, by the name of its cluster
	erasing []string
}

func (m *managedRuns) Load(ctx context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for record, err := range m.Store.Load(ctx) {
			if err == nil && managerstore.Owns(record.Key) {
				m.add(record)
			} else if !yield(record, err) {
				return
			}
		}
	}
}

func (m *managedRuns) add(record Record) {
	name, rest := managerstore.Split(record.Key)
	if key, isOfRun := strings.CutPrefix(rest, managerstore.RunPrefix); isOfRun {
		m.records[name] = append(m.records[name], Record{key, bytes.Clone(record.Value)})
	} else if rest == managerstore.EntryKey && managerstore.IsErasing(record.Value) {
		m.erasing = append(m.erasing, name)
	}
}

// appendBilled goes on after a cluster that cannot be read.
func (m *managedRuns) appendBilled(billed []BilledSlot) ([]BilledSlot, error) {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(m.records)) {
		if slices.Contains(m.erasing, name) {
			continue
		}
		r, err := restore(func(yield func(Record, error) bool) {
			for _, record := range m.records[name] {
				if !yield(record, nil) {
					return
				}
			}
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("%w (in the cluster %q)", err, name))
			continue
		}
		billed = append(billed, r.billed()...)
	}
	return billed, errors.Join(errs...)
}

// salvage returns what the intact records of a run still say about it.
func salvage(records []Record) seam.Remains[NodeGroupID] {
	r := newRestored()
	for _, record := range records {
		_ = r.read(record) // damage is expected here
	}
	run := r.storage.shape.Shape.RunID
	for _, digest := range slices.Sorted(maps.Keys(r.specs)) {
		run = cmp.Or(run, r.specs[digest].spec.RunID)
	}
	return seam.Remains[NodeGroupID]{Run: string(run), Retained: r.storage.shape.Retained}
}
