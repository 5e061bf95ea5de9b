package archive_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/format/archive"
	"github.com/swactor/provisioning/internal/test/verify"
)

func pack(t *testing.T, fsys fs.FS) *archive.Archive {
	t.Helper()
	a, err := archive.Pack(fsys, nil)
	require.NoError(t, err)
	return a
}

func linkTo(target string) *fstest.MapFile {
	return &fstest.MapFile{Mode: fs.ModeSymlink, Data: []byte(target)}
}

func noise(size int) *fstest.MapFile {
	file := &fstest.MapFile{Data: make([]byte, size)}
	rand.NewChaCha8([32]byte{}).Read(file.Data)
	return file
}

func sample() fstest.MapFS {
	return fstest.MapFS{
		"bin/run": {Mode: 0o755, Data: []byte("run")}, "a key": {Mode: 0o600, Data: []byte("key")},
		"empty": {Mode: fs.ModeDir | 0o750}, "bin/key": linkTo("../a key"),
	}
}

// A new digest for the same files would restart or replace every machine.
func TestDigestIsThatOfTheManifest(t *testing.T) {
	sum := func(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
	manifest := "d - ./bin\nd - ./empty\nf " + sum("key") + " ./a key\nf " + sum("run") + " ./bin/run\nl " + sum("../a key\n") + " ./bin/key\n" +
		"m 600 ./a key\nm 750 ./empty\nm 755 ./bin\nm 755 ./bin/run\n"
	files := sample()
	assert.Equal(t, sum(manifest), pack(t, files).Digest())
	files["bin/run"].ModTime = time.Unix(1e9, 0)
	assert.Equal(t, pack(t, sample()).Bytes(), pack(t, files).Bytes())
	assert.Empty(t, (*archive.Archive)(nil).Digest())
}

func TestArchiveIsAFileSystem(t *testing.T) {
	files := sample()
	delete(files, "bin/key")
	a := pack(t, files)
	require.NoError(t, fstest.TestFS(a, "bin/run", "a key", "empty"))
	text, err := fs.ReadFile(a, "a key")
	require.NoError(t, err)
	assert.Equal(t, "key", string(text))
	assert.Same(t, a, pack(t, a))
}

func TestChanges(t *testing.T) {
	files := sample()
	was := pack(t, files)
	files["a key"].Mode, files["bin/key"], files["new"] = 0o644, linkTo("run"), noise(1)
	delete(files, "empty")
	assert.Equal(t, []string{"a key", "bin/key", "empty", "new"}, pack(t, files).Changes(was))
	assert.Empty(t, was.Changes(was))
}

func TestPackLeavesOut(t *testing.T) {
	files := fstest.MapFS{
		".env": {}, ".git/config": {}, "a/__pycache__/x": {}, "socket": {Mode: fs.ModeSocket},
		"absolute": linkTo("/data"), "a/out": linkTo("../../x"), "a/top": linkTo(".."), "through": linkTo("a/top/.."),
	}
	a := pack(t, files)
	assert.Equal(t, []string{".env", ".git", "a/__pycache__", "a/out", "absolute", "socket", "through"}, a.LeftOut())
	assert.Equal(t, []string{"a", "a/top"}, a.Changes(nil))

	a, err := archive.Pack(files, func(_ string, isDir bool) bool { return isDir })
	require.NoError(t, err)
	assert.Equal(t, []string{".env"}, a.Changes(nil))
}

func TestPackRefusesNames(t *testing.T) {
	for _, name := range []string{"two\nlines", "\xff", ".swactor-manifest"} {
		_, err := archive.Pack(fstest.MapFS{name: {}}, func(string, bool) bool { return false })
		assert.ErrorIs(t, err, archive.ErrName, "%q", name)
	}
}

// watched calls a function before each read of the file "data".
type watched struct {
	fs.FS
	onRead func()
}

type watchedFile struct {
	fs.File
	onRead func()
}

func (w watched) Open(name string) (fs.File, error) {
	file, err := w.FS.Open(name)
	if err == nil && name == "data" {
		file = watchedFile{file, w.onRead}
	}
	return file, err
}

func (f watchedFile) Read(p []byte) (int, error) {
	f.onRead()
	return f.File.Read(p)
}

func TestPackRefusesAHugeFileUnread(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{"code": noise(3), "data": {}}))
	require.NoError(t, os.Truncate(filepath.Join(dir, "data"), 10<<30))
	_, err := archive.Pack(watched{os.DirFS(dir), func() { t.Fatal("it is read") }}, nil)
	var tooLarge *archive.TooLargeError
	require.ErrorAs(t, err, &tooLarge)
	assert.Equal(t, []archive.File{{Path: "data", Size: 10 << 30}, {Path: "code", Size: 3}}, tooLarge.Largest)
	assert.ErrorContains(t, err, "data (10240.0 MiB)")
}

func TestPackLimitsThePackedSize(t *testing.T) {
	verify.Slow(t)
	data := noise(archive.MaxSize + 1)
	_, err := archive.Pack(fstest.MapFS{"data": data}, nil)
	assert.ErrorAs(t, err, new(*archive.TooLargeError))
	clear(data.Data)
	assert.Less(t, len(pack(t, fstest.MapFS{"data": data}).Bytes()), archive.MaxSize)
}

func TestPackNoticesAFileThatChanges(t *testing.T) {
	for name, change := range map[string]func(path string) error{
		"it grows":          func(path string) error { return os.Truncate(path, 20) },
		"it shrinks":        func(path string) error { return os.Truncate(path, 5) },
		"it is overwritten": func(path string) error { return os.Chtimes(path, time.Time{}, time.Unix(1e9, 0)) },
	} {
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, fstest.MapFS{"data": noise(10)}))
		_, err := archive.Pack(watched{os.DirFS(dir), func() { require.NoError(t, change(filepath.Join(dir, "data"))) }}, nil)
		assert.ErrorIs(t, err, archive.ErrChanged, name)
	}
}

type deadlineRecorder struct {
	*httptest.ResponseRecorder
	renewals int
}

func (r *deadlineRecorder) SetWriteDeadline(time.Time) error {
	r.renewals++
	return nil
}

func TestServeHTTPRenewsItsDeadline(t *testing.T) {
	a, w := pack(t, fstest.MapFS{"data": noise(200 << 10)}), &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
	a.ServeHTTP(w, nil)
	assert.Equal(t, a.Bytes(), w.Body.Bytes())
	assert.Equal(t, fmt.Sprint(w.Body.Len()), w.Header().Get("Content-Length"))
	assert.Equal(t, 4, w.renewals)
}

// smallStore takes commits of the size that etcd does.
type smallStore struct {
	fakebackend.Store
	t *testing.T
}

func (s *smallStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	size := 0
	for _, r := range changes {
		size += len(r.Key) + len(r.Value)
	}
	assert.Less(s.t, size, 3<<19)
	return s.Store.Commit(ctx, changes)
}

func TestStoreLoadAndPrune(t *testing.T) {
	c, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: fakebackend.New(fakebackend.Config{}), Store: &smallStore{t: t}, Shape: provisioning.ClusterShape{RunID: "run"},
	})
	require.NoError(t, err)
	ctx := t.Context()
	go c.Run(ctx)
	large, small := pack(t, fstest.MapFS{"data": noise(2 << 20)}), pack(t, sample())
	assertStored := func(group provisioning.NodeGroupID, a *archive.Archive) {
		t.Helper()
		loaded, err := archive.Load(c, group, a.Digest())
		require.NoError(t, err)
		assert.Equal(t, a.Bytes(), loaded.Bytes())
		assert.Empty(t, loaded.Changes(a))
	}
	require.NoError(t, archive.Store(ctx, c, "g", large))
	require.NoError(t, archive.Store(ctx, c, "g", small))
	require.NoError(t, archive.Store(ctx, c, "g/h", large))

	records := large.Records("g")
	last := records[len(records)-1]
	for name, damage := range map[string]provisioning.Record{
		"a gap":             {Key: records[1].Key},
		"no end":            {Key: last.Key, Value: last.Value[:len(last.Value)-1]},
		"a record too many": {Key: archive.Prefix("g") + large.Digest() + "/099", Value: []byte("x")},
	} {
		require.NoError(t, c.SetMemos(ctx, damage))
		_, err = archive.Load(c, "g", large.Digest())
		assert.ErrorIs(t, err, archive.ErrNotStored, name)
		require.NoError(t, archive.Store(ctx, c, "g", large))
		assertStored("g", large)
	}

	require.NoError(t, archive.Prune(ctx, c, "g", small.Digest()))
	assert.Empty(t, c.Memos(archive.Prefix("g")+large.Digest()))
	assertStored("g", small)
	assertStored("g/h", large)

	require.NoError(t, c.SetMemos(ctx, provisioning.Record{Key: records[0].Key, Value: small.Bytes()}))
	_, err = archive.Load(c, "g", large.Digest())
	assert.ErrorIs(t, err, archive.ErrNotStored, "it has other files")
}

func TestAnArchiveIsInMemoryOnce(t *testing.T) {
	files := fstest.MapFS{"data": noise(200 << 10)}
	config := provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Store: new(fakebackend.Store)}
	first, err := provisioning.NewController(config)
	require.NoError(t, err)
	go first.Run(t.Context())
	a := pack(t, files)
	require.NoError(t, archive.Store(t.Context(), first, "g", a))
	_, err = first.Close(t.Context())
	require.NoError(t, err)

	second, err := provisioning.NewController(config)
	require.NoError(t, err)
	loaded, err := archive.Load(second, "g", a.Digest())
	require.NoError(t, err)
	for name, records := range map[string][]provisioning.Record{
		"the memos of another controller": second.Memos(archive.Prefix("g")),
		"a loaded archive":                loaded.Records("g"),
		"the same files, packed again":    pack(t, files).Records("g"),
	} {
		assert.Same(t, &a.Records("g")[1].Value[0], &records[1].Value[0], name)
	}
}
