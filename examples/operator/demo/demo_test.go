//go:build apiserver && unix

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// database notes each founding and each start outside its machine. JOURNAL stands for the file.
const database = `
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: example.com/v1
kind: Fleet
metadata: {name: db, namespace: shop}
spec:
  replicas: 3
  quorum: true
  command: [sh, -c, 'echo "start founding=$SWACTOR_FOUNDING" >>JOURNAL; touch data; exec sleep 1000000']
  health: [test, -e, data]
`

// A trial is a stage whose failures end the test.
type trial struct {
	*stage
	t *testing.T
}

func newTrial(t *testing.T) trial {
	s, err := newStage(t.Context(), ".", t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, s.close())
		for _, name := range []string{"replica-0.log", "replica-1.log"} {
			log, err := os.ReadFile(filepath.Join(s.dir, name))
			require.NoError(t, err)
			if t.Failed() || strings.Contains(string(log), "forbidden: User") {
				t.Errorf("the test has failed, or the operator lacks a permission; %s:\n%s", name, log)
			}
		}
	})
	return trial{s, t}
}

func (r trial) run(command string) string {
	r.t.Helper()
	output, err := r.Run(r.t.Context(), command)
	require.NoError(r.t, err)
	return output
}

// follow waits until the database has a reason, and runs the command in its message that contains a text.
func (r trial) follow(reason, text string) {
	r.t.Helper()
	commands, err := r.commandsFor(r.t.Context(), "-n shop fleet/db", reason)
	require.NoError(r.t, err)
	i := slices.IndexFunc(commands, func(command string) bool { return strings.Contains(command, text) })
	require.GreaterOrEqual(r.t, i, 0, "no command has %q: %q", text, commands)
	r.run(commands[i])
}

func (r trial) machines() (names []string) {
	entries, err := os.ReadDir(r.machineDir())
	require.NoError(r.t, err)
	for _, entry := range entries {
		if entry.IsDir() {
			names = append(names, entry.Name())
		}
	}
	return names
}

// The operator has only the permissions of deploy/rbac.yaml. The steps share one control plane, because its start takes long.
func TestTheOperatorOnARealServer(t *testing.T) {
	t.Chdir("..")
	r := newTrial(t)
	journal := filepath.Join(r.dir, "journal")
	manifest := filepath.Join(r.dir, "db.yaml")
	require.NoError(t, os.WriteFile(manifest, []byte(strings.ReplaceAll(database, "JOURNAL", journal)), 0o600))
	const waitForDatabase = "kubectl -n shop wait fleet/db --for=condition=Ready --timeout=10m"

	r.run("kubectl apply -f " + manifest)
	require.NoError(t, tour(t.Context(), r.stage))
	r.run(waitForDatabase)
	members := r.machines()
	require.Len(t, members, 3, "the machines of the deleted fleet are gone")
	require.Contains(t, r.run("kubectl -n shop events --for fleet/db"), "Available")
	requireSameDatabase := func() {
		t.Helper()
		r.run(waitForDatabase)
		require.Equal(t, members, r.machines())
		starts, err := os.ReadFile(journal)
		require.NoError(t, err)
		require.Equal(t, strings.Repeat("start founding=1\n", 3), string(starts))
	}

	t.Log("the namespace is deleted, and comes back from Git")
	r.run("kubectl delete namespace shop --wait=false")
	r.follow("DeletionProtected", "=Retain")
	r.run("kubectl wait namespace/shop --for=delete --timeout=10m")
	r.run("kubectl apply -f " + manifest)
	requireSameDatabase()

	t.Log("a person removes the finalizer, and deletes the object")
	r.run(`kubectl -n shop patch fleet/db --type=merge -p '{"metadata": {"finalizers": null}}'`)
	r.run("kubectl -n shop delete fleet/db --timeout=10m")
	r.run("kubectl apply -f " + manifest)
	requireSameDatabase()

	if !testing.Short() {
		t.Log("the store is wiped")
		r.run("kubectl -n fleet-system delete secret fleets-store")
		r.follow("NewStore", "confirm-new=")
		r.follow("StoreOutdated", "resume=")
		requireSameDatabase()
	}

	t.Log("the CRD is deleted, and the data may go")
	r.run("kubectl delete crd fleets.example.com --wait=false")
	r.follow("DeletionProtected", "=Delete")
	r.run("kubectl wait crd/fleets.example.com --for=delete --timeout=10m")
	require.Empty(t, r.machines())
}
