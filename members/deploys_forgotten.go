// This file learns which programs the forgotten machines of a group run (M20).
//
// After a restore, such a machine may be the only one that has run the latest program. The backend refuses its reports,
// because no slot has it. Its successor would then start with the program of the backup.

package members

import (
	"net/http"
	"slices"

	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/supervise/form"
	"github.com/swactor/provisioning/members/internal/group"
)

// noteForgotten collects the tokens of those machines. A task has rules of its own; see internal/task/restore.go.
func (de *deploys) noteForgotten() {
	de.Forgotten = nil
	if de.IsFinite {
		return
	}
	for _, key := range slices.Concat(de.Orphans, core.Root.Forgotten(de.controller)) {
		if group.Of(key.Node) == de.ID {
			de.Forgotten = append(de.Forgotten, key.Token())
		}
	}
}

// HearForgotten implements [core.Members].
func (de *deploys) HearForgotten(token string, r *http.Request) {
	de.keeper.mu.Lock()
	isOurs := slices.Contains(de.Forgotten, token)
	de.keeper.mu.Unlock()
	if !isOurs {
		return
	}
	r.Body = http.MaxBytesReader(nil, r.Body, maxReport)
	if r.ParseForm() != nil { // It keeps the form for the other tenants.
		return
	}
	if report, err := parseReport(form.Of(r.PostForm)); err == nil { // it may also be a request for the script
		de.keeper.mu.Lock()
		defer de.keeper.mu.Unlock()
		de.NotePrograms(&report)
		de.keeper.noteChange()
	}
}
