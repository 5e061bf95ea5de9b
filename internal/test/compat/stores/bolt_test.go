package stores

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

type boltFile struct {
	Bytes   []byte
	Records records
}

func TestBolt(t *testing.T) {
	t.Parallel()
	record := func(t *testing.T) boltFile {
		path := filepath.Join(t.TempDir(), "store.db")
		store := openBolt(t, path)
		written := fill(t, store)
		content, err := os.ReadFile(path) // while it is open, as after a kill
		fixture.Must(t, err)
		return boltFile{content, written}
	}
	fixture.Each(t, "bolt.json.gz", record, func(t *testing.T, kept boltFile) {
		expectUsable(t, kept.open(t), kept.Records)
	})
}

func TestBoltBackup(t *testing.T) {
	t.Parallel()
	record := func(t *testing.T) boltFile {
		dir := t.TempDir()
		store := openBolt(t, filepath.Join(dir, "store.db"))
		recordsOf(t, store)
		written := beforeBackup(t)
		written.commitTo(t, store)
		fixture.Must(t, store.Backup(t.Context(), filepath.Join(dir, "backup.db")))
		content, err := os.ReadFile(filepath.Join(dir, "backup.db"))
		fixture.Must(t, err)
		return boltFile{content, written}
	}
	fixture.Each(t, "bolt-backup.json.gz", record, func(t *testing.T, kept boltFile) {
		store := kept.open(t)
		expectRecords(t, store, kept.Records)
		expectHeldAsBackup(t, store)
	})
}

func (f boltFile) open(t *testing.T) *boltstore.Store {
	path := filepath.Join(t.TempDir(), "store.db")
	fixture.Must(t, os.WriteFile(path, f.Bytes, 0o600))
	return openBolt(t, path)
}

func openBolt(t *testing.T, path string) *boltstore.Store {
	store, err := boltstore.Open(path)
	fixture.Must(t, err)
	t.Cleanup(func() { fixture.Must(t, store.Close()) })
	return store
}
