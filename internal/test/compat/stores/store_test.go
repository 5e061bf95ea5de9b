// This file has what is expected of each implementation of Store. The scenarios cover the meaning of the records.

package stores

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// fill writes the records of a running cluster and some unusual ones, and returns them.
func fill(t *testing.T, store p.Store) records {
	written := maps.Clone(controllerScenarios[0].record(t).Records)
	written["memo/é \x01'"] = []byte("\x00\xff not text")
	written["memo/large"] = bytes.Repeat([]byte("0123456789"), 10_000)
	recordsOf(t, store) // a driver loads before it commits
	records{"memo/deleted": []byte("x"), "memo/large": []byte("replaced")}.commitTo(t, store)
	written.commitTo(t, store)
	records{"memo/deleted": nil}.commitTo(t, store)
	return written
}

// expectUsable expects that a store has exactly the written records, and that it can replace and delete them.
func expectUsable(t *testing.T, store p.Store, written records) {
	t.Helper()
	expectRecords(t, store, written)
	records{"shape": []byte("replaced"), "clock": nil}.commitTo(t, store)
	want := maps.Clone(written)
	want["shape"] = []byte("replaced")
	delete(want, "clock")
	expectRecords(t, store, want)
}

func expectRecords(t *testing.T, store p.Store, want records) {
	t.Helper()
	got := recordsOf(t, store)
	fixture.Whole(t, "keys", slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got)))
	fixture.Whole(t, "records", want, got)
}

// beforeBackup returns the records of a cluster whose machines report to nobody, and whose store has never been a backup.
func beforeBackup(t *testing.T) records { return controllerScenarios[0].record(t).Records }

// expectHeldAsBackup expects that a controller on those records sees the mark of a backup. Another place alone would not hold it.
func expectHeldAsBackup(t *testing.T, store p.Store) {
	t.Helper()
	controller, err := p.NewController(p.ControllerConfig{Shape: firstShape(), Backend: new(cloud), Store: store})
	fixture.Must(t, err)
	defer controller.Close(t.Context()) // its error lists the machines that are left
	if controller.Status().Hold == "" {
		t.Error("a controller on the backup is not held")
	}
}
