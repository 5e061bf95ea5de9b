// This file is the store that the processes of a story share.

package outcomes

import (
	"bytes"
	"context"
	"iter"
	"maps"
	"slices"

	p "github.com/swactor/provisioning"
)

// A memoryStore needs no lock, because each process closes its controller before the next one starts.
type memoryStore map[string][]byte

func (s memoryStore) Load(context.Context) iter.Seq2[p.Record, error] {
	return func(yield func(p.Record, error) bool) {
		for _, key := range slices.Sorted(maps.Keys(s)) {
			if !yield(p.Record{Key: key, Value: s[key]}, nil) {
				return
			}
		}
	}
}

func (s memoryStore) Commit(_ context.Context, changes []p.Record) error {
	for _, r := range changes {
		if r.Value == nil {
			delete(s, r.Key)
		} else {
			s[r.Key] = bytes.Clone(r.Value)
		}
	}
	return nil
}
