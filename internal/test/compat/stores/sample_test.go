// This file opens the files that ddca8b1e has left of a manager with real machines, after a power cut.

package stores

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
	"github.com/swactor/provisioning/members"
)

// While the machines were off, the writer has changed the files of a program, removed a group and deleted a cluster.
func TestManagerAfterAPowerCut(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	const file = "provisiond.state/store.db"
	unpack := exec.CommandContext(t.Context(), "tar", "-xJf", "testdata/ddca8b1e/clusters.tar.xz", "-C", dir, file)
	unpack.Stderr = t.Output()
	fixture.Must(t, unpack.Run())
	info, err := os.Stat(filepath.Join(dir, file))
	fixture.Must(t, err)
	kept := snapshot{At: info.ModTime(), Records: recordsOf(t, openBolt(t, filepath.Join(dir, file)))}

	synctest.Test(t, func(t *testing.T) {
		w := restore(t, manager, kept)
		w.ctx = t.Context()
		views := w.program.open(w).view().(map[string]clusterView)
		for _, controller := range controllersOf(w.manager()) {
			for _, slot := range controller.Billed() {
				key := slot.Key
				w.cloud.rented = append(w.cloud.rented, &machine{Key: key, Lease: slot.Lease, Token: key.Token(), Label: key.Label()})
			}
		}
		fixture.Whole(t, "pages", map[string]string{"db": "schema", "web": "second", "report": "schema"}, views["shop"].Pages)
		fixture.Whole(t, "machines", 4, len(w.cloud.rented))

		w.start()
		w.expectSpec("shop", withRealCommands(clusters.Spec{Groups: clusters.Groups{
			"db":     withFiles("database", "schema", members.Group{Membership: members.Quorum}),
			"web":    withFiles("serve", "second", members.Group{}),
			"report": withFiles("produce", "schema", members.Group{Needs: []p.NodeGroupID{"db"}, Task: &members.Task{MaxDuration: -1, Outputs: "results"}}),
		}}))
		w.expectSpec("settings", withRealCommands(settingsSpec()))
		w.expectReport()
		w.assert(w.get("closed").Deleting, "the deletion goes on")
		w.wait(5 * time.Minute)
		w.expectChanges("rent db/witness-0") // the machines are silent, so their drains take a while
		w.awaitDeletion("closed")
		w.awaitChange("destroy cache-0")
		w.assert(!slices.Contains(w.cloud.noted(), "destroy db-0"), "the database keeps its disk")
	})
}

// withRealCommands gives a spec the hooks that the machines of the sample have run.
func withRealCommands(spec clusters.Spec) clusters.Spec {
	for _, group := range spec.Groups {
		group.Members.Program.Health = []string{"true"}
		group.Members.Program.Setup = []string{"set-up"}
	}
	return spec
}
