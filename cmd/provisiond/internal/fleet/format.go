// This file finds out whether a file would give the store a format that an earlier release refuses.

package fleet

import (
	"context"
	"hash/crc32"
	"iter"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/internal/format/codec"
	"github.com/swactor/provisioning/members"
)

// quorumFormat is the format of a store that has ever had a quorum.
const quorumFormat = 4

const formatNote = "a quorum gives the store a format that release 85e4f813 and earlier ones refuse, and that cannot be undone; " +
	`run "provisiond backup DIR" first`

// formatReader is a store that notes its format while it is loaded. Every release has to understand that record, so
// its form never changes: a number in field 1, and a checksum. The library reports any damage.
type formatReader struct {
	provisioning.Store
	format uint64 // 0 if the store is empty
}

func (s *formatReader) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		for record, err := range s.Store.Load(ctx) {
			if end := len(record.Value) - crc32.Size; record.Key == "format" && end > 0 {
				if fields, ok := codec.Parse(record.Value[:end]); ok {
					codec.Number(fields, 1, &s.format)
				}
			}
			if !yield(record, err) {
				return
			}
		}
	}
}

// raisesFormat reports whether the formatNote applies.
func (c *Candidate) raisesFormat() bool {
	isQuorum := func(g *config.Group) bool { return g.Membership() == members.Quorum }
	isOlder := 0 < c.Past.format && c.Past.format < quorumFormat
	return isOlder && slices.ContainsFunc(slices.Concat(c.File.Groups, c.carried.members), isQuorum)
}
