// This file keeps a restored store from stopping or repeating the later runs of a task with a program (M20). It is pure.

package members

import (
	"slices"
	"time"
)

// adoptRun follows the first report of a kept machine that has a later run of the same program. The controller cannot notice
// such a restore, because no machine has changed.
func (v *view) adoptRun(m *machine, r *report) {
	if v.own == nil || m.heard || !m.inherited {
		return
	}
	isLater := r.release.runDigest == v.own.runDigest && r.release.number > v.task.Began.UnixMilli()
	if isLater && v.isCurrent() {
		v.task = taskMemo{Version: v.version, Began: time.UnixMilli(r.release.number), BeganActive: v.now, Reuses: true}
	}
}

// missesOtherFiles reports whether the known result is later than the store, and of other work. The files of this keeper may
// then be those of the old store, or a draft that nobody has asked to run.
func (v *view) missesOtherFiles() bool {
	known := v.Task.Known
	isLater := known.isFinal() && known.Began.After(v.task.Began)
	hasFiles := v.own != nil && v.own.files != nil
	return hasFiles && isLater && known.Version != v.version
}

// awaitConfirmation treats the version of that result as a program that the store does not know.
func (v *view) awaitConfirmation() {
	switch p, version := &v.program, v.Task.Known.Version; {
	case slices.Contains(p.Known, version):
		v.beginRun(true)
	case !slices.Contains(p.Unknown, version):
		p.Unknown = append(p.Unknown, version)
	}
}

// mayRunUnknown reports whether a task that waits for a confirmation has a machine that is worth keeping.
func (v *view) mayRunUnknown() bool {
	return len(v.orphans) > 0 || slices.ContainsFunc(v.machines, (*machine).mayHaveStarted)
}
