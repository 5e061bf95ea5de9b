// This file keeps a reload from copying the archives again and again. Each controller holds all memos in its memory, and a
// reload makes four controllers that never run.

package fleet

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/internal/archive"
)

type archives map[provisioning.NodeGroupID]*archive.Archive

// archivesFor returns those of the groups that a file has too. f may be nil.
func (f *Fleet) archivesFor(file *config.File) archives {
	if f == nil {
		return nil
	}
	all := make(archives)
	for id, choice := range f.choices.Programs {
		if choice.archive != nil && file.Group(id) != nil {
			all[id] = choice.archive
		}
	}
	return all
}

// hideIn returns a view that lacks the archives of these groups.
func (all archives) hideIn(view provisioning.Store) provisioning.Store {
	partial := partialView{Store: view}
	for id := range all {
		partial.hidden = append(partial.hidden, archive.Prefix(id))
	}
	return partial
}

type partialView struct {
	provisioning.Store
	hidden []string // prefixes of memos. The key of a record has the library's own prefix before them
}

func (v partialView) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		for record, err := range v.Store.Load(ctx) {
			isHidden := err == nil && slices.ContainsFunc(v.hidden, func(prefix string) bool { return strings.Contains(record.Key, prefix) })
			if !isHidden && !yield(record, err) {
				return
			}
		}
	}
}

// load gives a choice its stored archive.
func (c *programChoice) load(p *Past, id provisioning.NodeGroupID) (err error) {
	switch c.Files {
	case "":
	case p.loaded[id].Digest():
		c.archive = p.loaded[id]
	default:
		c.archive, err = archive.Load(p.store, id, c.Files)
	}
	return err
}
