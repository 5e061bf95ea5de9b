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
		path := filepath.Join(t.TempDir(), "store.db")
		fixture.Must(t, os.WriteFile(path, kept.Bytes, 0o600))
		expectUsable(t, openBolt(t, path), kept.Records)
	})
}

func openBolt(t *testing.T, path string) *boltstore.Store {
	store, err := boltstore.Open(path)
	fixture.Must(t, err)
	t.Cleanup(func() { fixture.Must(t, store.Close()) })
	return store
}
