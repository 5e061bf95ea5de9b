// This file learns which programs the forgotten machines of a group run (M20).
//
// After a restore, such a machine may be the only one that has run the latest program. The backend refuses its reports,
// because no slot has it. Its successor would then start with the program of the backup.

package members

import (
	"net/http"
	"slices"

	"github.com/swactor/provisioning/internal/core"
)

// noteForgotten collects the tokens of those machines. A task has rules of its own; see internal/task/restore.go.
func (t *tenant) noteForgotten() {
	t.Forgotten = nil
	if t.IsFinite {
		return
	}
	for _, key := range slices.Concat(t.Orphans, core.Root.Forgotten(t.controller)) {
		if groupOf(key.Node) == t.ID {
			t.Forgotten = append(t.Forgotten, key.Token())
		}
	}
}

// HearForgotten implements [core.Members].
func (t *tenant) HearForgotten(token string, r *http.Request) {
	t.keeper.mu.Lock()
	isOurs := slices.Contains(t.Forgotten, token)
	t.keeper.mu.Unlock()
	if !isOurs {
		return
	}
	r.Body = http.MaxBytesReader(nil, r.Body, maxReport)
	if r.ParseForm() != nil {
		return
	}
	if report, err := parseReport(r.PostForm); err == nil { // it may also be a request for the script
		t.keeper.mu.Lock()
		defer t.keeper.mu.Unlock()
		t.NotePrograms(&report)
		t.keeper.noteChange()
	}
}
