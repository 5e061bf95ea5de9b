package boltstore

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

// sample returns the bytes and the contents of a store that has pages of every
// kind: a branch, leaves, overflow pages and free pages with old records.
func sample(t *testing.T) ([]byte, map[string]string) {
	path := filepath.Join(t.TempDir(), "sample.db")
	require.NoError(t, initialize(path, &bbolt.Options{PageSize: minPageSize}))
	s := mustOpen(t, path)
	for round := range 2 {
		changes := []provisioning.Record{put("long", strings.Repeat("v", 1500))}
		for i := range 12 {
			changes = append(changes, put(fmt.Sprint("slot/", i), fmt.Sprintf("%70d", round)))
		}
		commit(t, s, changes...)
	}
	want := load(t, s)
	require.NoError(t, s.db.View(func(tx *bbolt.Tx) error {
		require.Greater(t, tx.Bucket([]byte(bucketName)).Stats().BranchPageN, 0)
		require.Greater(t, tx.Bucket([]byte(bucketName)).Stats().LeafOverflowN, 0)
		require.Greater(t, s.db.Stats().FreePageN+s.db.Stats().PendingPageN, 0)
		return os.Truncate(path, tx.Size()) // the rest is not in use yet
	}))
	require.NoError(t, s.Close())
	file, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, os.Remove(path)) // Open refuses a copy beside its original
	return file, want
}

// smallSample is like sample, for a store with a single record.
func smallSample(t *testing.T) ([]byte, map[string]string) {
	path := filepath.Join(t.TempDir(), "small.db")
	require.NoError(t, initialize(path, &bbolt.Options{PageSize: minPageSize}))
	s := mustOpen(t, path)
	commit(t, s, put("a", "1"))
	require.NoError(t, s.Close())
	file, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, os.Remove(path))
	return file[:8*minPageSize], map[string]string{"a": "1"}
}

// readBytes reads a store from memory.
func readBytes(file []byte) (map[string]string, error) {
	contents := map[string]string{}
	r := &reader{ctx: context.Background(), file: bytes.NewReader(file), path: "sample.db"}
	err := r.read(int64(len(file)), func(key, value []byte) { contents[string(key)] = string(value) })
	return contents, err
}

// judge checks that damage is either found or harmless. It returns whether it is
// found.
func judge(t testingT, file []byte, want map[string]string) bool {
	got, err := readBytes(file)
	if err != nil {
		require.ErrorIs(t, err, provisioning.ErrStoreCorrupt)
		return true
	}
	require.Equal(t, want, got)
	return false
}

// TestEveryBit flips each bit of a store. Where this is harmless, for example in
// a free page, bbolt must be able to go on with the file.
func TestEveryBit(t *testing.T) {
	for name, sample := range map[string]func(*testing.T) ([]byte, map[string]string){"tree": sample, "small": smallSample} {
		t.Run(name, func(t *testing.T) {
			file, want := sample(t)
			path := filepath.Join(t.TempDir(), "store.db")
			found, harmless := 0, 0
			for i := range file {
				for bit := range 8 {
					file[i] ^= 1 << bit
					if judge(t, file, want) {
						found++
					} else if harmless++; harmless%1999 == 0 {
						useOn(t, path, file, want)
					}
					file[i] ^= 1 << bit
				}
			}
			t.Logf("%d bytes: %d flips found, %d harmless", len(file), found, harmless)
			require.Greater(t, found, len(file)/10)
			require.Greater(t, harmless, 1999)
		})
	}
}

// useOn changes a store that was damaged in a harmless place.
func useOn(t *testing.T, path string, file []byte, want map[string]string) {
	require.NoError(t, os.WriteFile(path, file, 0o600))
	s, err := Open(path)
	require.NoError(t, err)
	s.db.NoSync = true // for speed
	require.Equal(t, want, load(t, s))
	changes := []provisioning.Record{put("new", "1")}
	for key := range want {
		changes = append(changes, put(key, "2"))
	}
	commit(t, s, changes...)
	commit(t, s, changes...)
	got := load(t, s)
	require.Len(t, got, len(changes))
	require.Equal(t, "2", got[changes[1].Key])
	require.NoError(t, s.Close())
}

// TestDamagedLinks damages what connects the pages. The records stay readable in
// most cases, but bbolt would lose some of them with the next commits.
func TestDamagedLinks(t *testing.T) {
	original, want := sample(t)
	last := func(p []byte) []byte { return p[headerSize+(int(order.Uint16(p[10:]))-1)*elementSize:] }
	for name, c := range map[string]struct {
		kind   uint16
		damage func(p []byte)
	}{
		"page number":      {leafPage, func(p []byte) { p[0]++ }},
		"key in a branch":  {branchPage, func(p []byte) { e := p[headerSize:]; e[order.Uint32(e)+order.Uint32(e[4:])-1]-- }},
		"place of a key":   {leafPage, func(p []byte) { p[headerSize+4]++ }},
		"cycle":            {branchPage, func(p []byte) { copy(last(p)[8:], p[:8]) }},
		"free page in use": {freelistPage, func(p []byte) { copy(p[headerSize:], p[:8]) }},
	} {
		t.Run(name, func(t *testing.T) {
			file, damaged := bytes.Clone(original), 0
			for p := file[2*minPageSize:]; len(p) > 0; p = p[minPageSize:] {
				if order.Uint16(p[8:]) == c.kind && order.Uint16(p[10:]) > 0 {
					c.damage(p)
					damaged++
				}
			}
			require.Positive(t, damaged)
			require.True(t, judge(t, file, want))
		})
	}
}

func TestEveryLength(t *testing.T) {
	file, want := sample(t)
	for size := range file {
		require.True(t, judge(t, file[:size], want), "cut to %d bytes", size)
	}
	require.False(t, judge(t, file, want))
}

// TestDamagedPages overwrites parts of the file with zeros, ones, noise, or
// other parts of it.
func TestDamagedPages(t *testing.T) {
	original, want := sample(t)
	rapid.Check(t, func(t *rapid.T) {
		file := bytes.Clone(original)
		for range rapid.IntRange(1, 3).Draw(t, "places") {
			unit := rapid.SampledFrom([]int{4, 8, 16, 512, minPageSize}).Draw(t, "unit")
			place := func(name string) []byte {
				return file[rapid.IntRange(0, len(file)/unit-1).Draw(t, name)*unit:][:unit]
			}
			switch at := place("to"); rapid.SampledFrom([]string{"zeros", "ones", "noise", "copy"}).Draw(t, "kind") {
			case "zeros":
				clear(at)
			case "ones":
				copy(at, bytes.Repeat([]byte{0xFF}, unit))
			case "noise":
				copy(at, rapid.SliceOfN(rapid.Byte(), unit, unit).Draw(t, "noise"))
			case "copy":
				copy(at, place("from"))
			}
		}
		judge(t, file, want)
	})
}

// refused checks that Open refuses a file, says where, and leaves the file
// alone.
func refused(t *testing.T, path string, kind error, text string) {
	t.Helper()
	before, err := os.ReadFile(path)
	require.NoError(t, err)
	_, err = Open(path)
	require.ErrorIs(t, err, kind)
	require.ErrorContains(t, err, path)
	require.ErrorContains(t, err, text)
	after, err := os.ReadFile(path)
	require.NoError(t, err)
	require.True(t, bytes.Equal(before, after), "the file has changed")
}

func TestRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store.db")
	write := func(file []byte) { require.NoError(t, os.WriteFile(path, file, 0o600)) }
	file, _ := sample(t)

	write(nil)
	refused(t, path, provisioning.ErrStoreCorrupt, "empty")
	write(bytes.Repeat([]byte("text\n"), 10_000))
	refused(t, path, provisioning.ErrStoreCorrupt, "no bbolt file")
	write(file[:len(file)-1])
	refused(t, path, provisioning.ErrStoreCorrupt, fmt.Sprintf("%d bytes", len(file)-1))
	write(append(bytes.Repeat(file[:minPageSize], 2), file[2*minPageSize:]...)) // undoes the last commit
	refused(t, path, provisioning.ErrStoreCorrupt, "same transaction")
	at := bytes.LastIndex(file, []byte("rslot/7"))
	write(append(append(bytes.Clone(file[:at+20]), 'x'), file[at+21:]...))
	refused(t, path, provisioning.ErrStoreCorrupt, `"rslot/7"`)

	write(nil)
	db, err := bbolt.Open(path, 0, nil)
	require.NoError(t, err)
	require.NoError(t, db.Close())
	refused(t, path, provisioning.ErrStoreCorrupt, "page 3")
	db, err = bbolt.Open(path, 0, nil)
	require.NoError(t, err)
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		_, err := tx.CreateBucket([]byte("other"))
		return err
	}))
	require.NoError(t, db.Close())
	refused(t, path, provisioning.ErrStoreCorrupt, `"other"`)

	_, err = Open(filepath.Dir(path))
	require.ErrorIs(t, err, provisioning.ErrStoreCorrupt)
	require.ErrorContains(t, err, filepath.Dir(path))
}

func TestLaterFormat(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store.db")
	s := mustOpen(t, path)
	require.NoError(t, s.db.Update(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte(bucketName))
		require.NoError(t, b.Put([]byte(formatKey), seal([]byte(formatKey), []byte("3"))))
		_, err := b.CreateBucket([]byte("records of another form"))
		require.NoError(t, err)
		_, err = tx.CreateBucket([]byte("second bucket"))
		return err
	}))
	require.NoError(t, s.Close())
	refused(t, path, provisioning.ErrStoreVersion, "has format 3, this version of boltstore reads up to format 2")
}
