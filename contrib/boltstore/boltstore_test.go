package boltstore

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

type testingT interface {
	require.TestingT
	Helper()
}

// load returns the contents of a store.
func load(t testingT, s *Store) map[string]string {
	t.Helper()
	contents := map[string]string{}
	for r, err := range s.Load(context.Background()) {
		require.NoError(t, err)
		require.NotNil(t, r.Value)
		_, twice := contents[r.Key]
		require.False(t, twice, "%q comes twice", r.Key)
		contents[r.Key] = string(r.Value)
	}
	return contents
}

func commit(t testingT, s *Store, changes ...provisioning.Record) {
	t.Helper()
	require.NoError(t, s.Commit(context.Background(), changes))
}

func put(key, value string) provisioning.Record {
	return provisioning.Record{Key: key, Value: []byte(value)}
}

func mustOpen(t testing.TB, path string) *Store {
	t.Helper()
	s, err := Open(path)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

func TestRoundTrip(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store.db")
	s := mustOpen(t, path)
	require.Empty(t, load(t, s))
	want := map[string]string{
		"":                          "empty key",
		"empty value":               "",
		"format":                    "no record of this package",
		"\x00\xff":                  "\x00\xff\xfe",
		strings.Repeat("k", 32_767): "the longest key",
		"long value":                strings.Repeat("v", 1_000_000),
	}
	var changes []provisioning.Record
	for key, value := range want {
		changes = append(changes, put(key, value))
	}
	commit(t, s, changes...)
	for i := range changes {
		clear(changes[i].Value) // Commit must not keep it
	}
	require.Equal(t, want, load(t, s))
	require.NoError(t, s.Close())
	require.Equal(t, want, load(t, mustOpen(t, path)))
}

func TestCommitKeepsOrder(t *testing.T) {
	s := mustOpen(t, filepath.Join(t.TempDir(), "store.db"))
	deleted := func(key string) provisioning.Record { return provisioning.Record{Key: key} }
	commit(t, s, deleted("never there"), put("a", "1"), put("b", "1"), put("a", "2"), deleted("b"), put("c", "1"), deleted("c"), put("c", "2"))
	require.Equal(t, map[string]string{"a": "2", "c": "2"}, load(t, s))
	commit(t, s, deleted("a"), deleted("c"))
	require.Empty(t, load(t, s))
}

func TestCommitIsAtomic(t *testing.T) {
	s := mustOpen(t, filepath.Join(t.TempDir(), "store.db"))
	commit(t, s, put("a", "1"))
	err := s.Commit(t.Context(), []provisioning.Record{put("a", "2"), put(strings.Repeat("k", 32_768), ""), put("b", "2")})
	require.ErrorContains(t, err, "kkk")
	require.Equal(t, map[string]string{"a": "1"}, load(t, s))
	commit(t, s, put("a", "3"))
	require.Equal(t, map[string]string{"a": "3"}, load(t, s))
}

// TestModel compares a store with a map. It has small pages, and so a deep tree.
func TestModel(t *testing.T) {
	dir := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		path := filepath.Join(dir, "store.db")
		require.NoError(t, initialize(path, &bbolt.Options{PageSize: minPageSize, NoSync: true}))
		defer func() { require.NoError(t, os.Remove(path)) }()
		want := map[string]string{}
		for range rapid.IntRange(1, 4).Draw(t, "processes") {
			s, err := Open(path)
			require.NoError(t, err)
			s.db.NoSync = true // for speed
			for range rapid.IntRange(0, 4).Draw(t, "commits") {
				var changes []provisioning.Record
				for range rapid.IntRange(0, 200).Draw(t, "changes") {
					r := provisioning.Record{Key: rapid.StringMatching(`[a-e]{0,4}`).Draw(t, "key")}
					delete(want, r.Key)
					if size := rapid.SampledFrom([]int{-1, -1, 0, 10, 100, 3000}).Draw(t, "size"); size >= 0 {
						r.Value = bytes.Repeat([]byte{byte(len(changes))}, size)
						want[r.Key] = string(r.Value)
					}
					changes = append(changes, r)
				}
				commit(t, s, changes...)
				require.Equal(t, want, load(t, s))
			}
			require.NoError(t, s.Close())
		}
	})
}

func TestLoopMayUseStore(t *testing.T) {
	s := mustOpen(t, filepath.Join(t.TempDir(), "store.db"))
	commit(t, s, put("a", "1"), put("b", "1"))
	for r, err := range s.Load(t.Context()) {
		require.NoError(t, err)
		require.Equal(t, "1", string(r.Value))
		commit(t, s, put("a", "2"), put("b", "2"))
	}
	for range s.Load(t.Context()) {
		require.NoError(t, s.Close())
		break
	}
}

func TestClosed(t *testing.T) {
	s := mustOpen(t, filepath.Join(t.TempDir(), "store.db"))
	require.NoError(t, s.Close())
	require.NoError(t, s.Close())
	require.ErrorIs(t, s.Commit(t.Context(), nil), os.ErrClosed)
	require.ErrorIs(t, loadError(t.Context(), s), os.ErrClosed)
}

func TestContext(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store.db")
	s := mustOpen(t, path)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, s.Commit(ctx, []provisioning.Record{put("a", "1")}), context.Canceled)
	require.ErrorIs(t, loadError(ctx, s), context.Canceled)
	require.Empty(t, load(t, s))

	_, err := OpenWait(ctx, path)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, provisioning.ErrInUse)
}

// loadError returns the error that Load ends with.
func loadError(ctx context.Context, s *Store) (last error) {
	for _, err := range s.Load(ctx) {
		last = errors.Join(last, err)
	}
	return last
}

func TestInUse(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store.db")
	s := mustOpen(t, path)
	_, err := Open(path)
	require.ErrorIs(t, err, provisioning.ErrInUse)
	require.ErrorContains(t, err, path)

	waited := make(chan error)
	go func() {
		next, err := OpenWait(context.Background(), path)
		if err == nil {
			err = next.Close()
		}
		waited <- err
	}()
	commit(t, s, put("a", "1")) // the attempts to open it do no harm
	require.NoError(t, s.Close())
	require.NoError(t, <-waited)
	require.Equal(t, map[string]string{"a": "1"}, load(t, mustOpen(t, path)))
}

// TestOpenTogether opens a new store several times at once. Nobody sees it half
// made.
func TestOpenTogether(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "store.db")
	var opened []*Store
	var mu sync.Mutex
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			s, err := Open(path)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				opened = append(opened, s)
			} else if !errors.Is(err, provisioning.ErrInUse) {
				t.Error(err)
			}
		})
	}
	all.Wait()
	require.Len(t, opened, 1)
	commit(t, opened[0], put("a", "1"))
	require.NoError(t, opened[0].Close())
	require.Equal(t, map[string]string{"a": "1"}, load(t, mustOpen(t, path)))
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, files, 1, "temporary files are left")
}

func TestMissingDirectory(t *testing.T) {
	_, err := Open(filepath.Join(t.TempDir(), "missing", "store.db"))
	require.ErrorIs(t, err, os.ErrNotExist)
	require.NotErrorIs(t, err, provisioning.ErrStoreCorrupt)
}

// The file of a release can be read for ever. Add one for each format, and never change
// one.
func TestGoldenFile(t *testing.T) {
	for name, mark := range map[string]string{"format-1.db": "", "format-2.db": "MARK"} {
		file, err := os.ReadFile("testdata/" + name)
		require.NoError(t, err)
		path := filepath.Join(t.TempDir(), "store.db")
		require.NoError(t, os.WriteFile(path, file, 0o600))
		s := mustOpen(t, path)
		require.Equal(t, map[string]string{"": "empty key", "empty value": "", "nodes/w-0": "\x00\xff"}, load(t, s))
		commit(t, s, put("nodes/w-0", "changed"))
		require.Equal(t, "changed", load(t, s)["nodes/w-0"])
		require.Equal(t, mark, s.Place().BackupMark)
	}
}
