// This file keeps a restored store from stopping or repeating the later runs of a task with a program (M20).
//
// A store that comes from a backup may lack the last runs. This file handles two signs of that. A kept machine may report a
// later run, which adoptRun then takes over. Or the Known result may be later than the store and of another version, and then a
// task whose program has files waits for a confirmation.

package task

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/members/internal/machine"
)

// adoptRun replaces the memo if the first report of a kept machine shows a later run of the same program. The controller
// cannot notice such a restore, because no machine has changed.
func (t *Task) adoptRun(m *machine.Machine, r *machine.Report) {
	if t.Own == nil || m.Contact.IsHeard() || !m.Contact.IsInherited() {
		return
	}
	isLater := r.Release.RunDigest == t.Own.RunDigest && r.Release.Number > t.Run.Began.UnixMilli()
	if isLater && t.IsCurrent() {
		t.Run = Memo{Version: t.Version, Began: time.UnixMilli(r.Release.Number), BeganActive: t.Now, Count: t.Count, Reuses: true}
	}
}

// missesOtherFiles reports whether the known result is later than the store, and of other work. The files of this keeper may
// then be those of the old store, or a draft that nobody has asked to run.
func (t *Task) missesOtherFiles() bool {
	known := t.settings.Known
	isLater := known.IsFinal && known.Began.After(t.Run.Began)
	hasFiles := t.Own != nil && t.Own.Archive != nil
	return hasFiles && isLater && known.Version != t.Version
}

// awaitConfirmation treats the version of the Known result as a program that the store does not know. Once that version is
// among the known programs, it begins the run.
func (t *Task) awaitConfirmation() {
	switch p, version := &t.Program, t.settings.Known.Version; {
	case slices.Contains(p.Known, version):
		t.beginRun(true)
	case !slices.Contains(p.Unknown, version):
		p.Unknown = append(p.Unknown, version)
	}
}

// mayRunUnknown reports whether a task that waits for a confirmation has a machine that is worth keeping.
func (t *Task) mayRunUnknown() bool {
	return len(t.Orphans) > 0 || slices.ContainsFunc(t.Machines, (*machine.Machine).MayHaveStarted)
}
