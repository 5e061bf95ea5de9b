//go:build unix

package outputs_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning/internal/supervise/outputs"
	_ "github.com/swactor/provisioning/internal/test/seed"
)

// pack returns an archive. An entry is "file=content", "directory/", "link -> target", "hard link => target" or "pipe".
func pack(t require.TestingT, entries ...string) []byte {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, entry := range entries {
		header, content := tar.Header{Name: entry, Typeflag: tar.TypeFifo}, ""
		if name, target, ok := strings.Cut(entry, " -> "); ok {
			header = tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: target}
		} else if name, target, ok := strings.Cut(entry, " => "); ok {
			header = tar.Header{Name: name, Typeflag: tar.TypeLink, Linkname: target}
		} else if name, text, ok := strings.Cut(entry, "="); ok {
			header, content = tar.Header{Name: name, Size: int64(len(text)), Mode: 0o4102, ModTime: time.Unix(1e9, 0)}, text
		} else if strings.HasSuffix(entry, "/") {
			header.Typeflag = tar.TypeDir
		}
		require.NoError(t, w.WriteHeader(&header))
		_, err := io.WriteString(w, content)
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())
	return archive.Bytes()
}

// list returns what is below dir, in the notation of pack.
func list(t require.TestingT, dir string) (entries []string) {
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		switch name := strings.TrimPrefix(path, dir+"/"); {
		case err != nil || path == dir:
			return err
		case entry.IsDir():
			entries = append(entries, name+"/")
			return nil
		case entry.Type() == fs.ModeSymlink:
			target, err := os.Readlink(path)
			entries = append(entries, name+" -> "+target)
			return err
		default:
			content, err := os.ReadFile(path)
			entries = append(entries, name+"="+string(content))
			return err
		}
	}))
	return entries
}

// newShare returns a delivery and its directory.
func newShare(t *testing.T) (outputs.Delivery, string) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	d := outputs.Delivery{Dir: filepath.Join(dir, "out"), Group: "train", Run: "1"}
	return d, filepath.Join(outputs.RunDir(d.Dir, d.Group, d.Run), "0")
}

func receive(d outputs.Delivery, archive []byte) (outputs.Receipt, error) {
	body := iotest.DataErrReader(bytes.NewReader(archive))
	return outputs.Receive(httptest.NewRecorder(), httptest.NewRequest("POST", "/", body), d)
}

func deliver(t require.TestingT, d outputs.Delivery, entries ...string) (leftOut []string) {
	receipt, err := receive(d, pack(t, entries...))
	require.NoError(t, err)
	return receipt.LeftOut
}

func TestADeliveryKeepsFilesDirectoriesAndLinks(t *testing.T) {
	d, dir := newShare(t)
	assert.Empty(t, deliver(t, d, "./", "./a/b=1", "./a/up -> ../c", "./c => ./a/b", "./empty/"))
	assert.Equal(t, []string{"a/", "a/b=1", "a/up -> ../c", "c=1", "empty/"}, list(t, dir))
	info, err := os.Stat(filepath.Join(dir, "a/b"))
	require.NoError(t, err)
	assert.Equal(t, fs.FileMode(0o700), info.Mode(), "readable, not setuid, and not writable by others")
	assert.EqualValues(t, 1e9, info.ModTime().Unix())
}

func TestLatestLinksToTheNewestRun(t *testing.T) {
	d, _ := newShare(t)
	for _, run := range []string{"1", "3", "2"} {
		d.Run, d.IsLatest = run, run != "2"
		assert.Empty(t, deliver(t, d))
	}
	assert.Equal(t, []string{"1/", "1/0/", "2/", "2/0/", "3/", "3/0/", "latest -> 3"}, list(t, filepath.Join(d.Dir, d.Group)))
	for _, d.Run = range []string{"", "..", "latest"} {
		_, err := receive(d, pack(t))
		assert.ErrorIs(t, err, fs.ErrInvalid)
	}
}

func TestADeliveryDeletesNothing(t *testing.T) {
	d, dir := newShare(t)
	deliver(t, d, "a=1", "b/c=2", "d/kept=3", "d/new=4", "e=5")
	deliver(t, d)
	deliver(t, d, "a/x=6", "a.~1~=7", "b=8", "d/new=9", "e -> b")
	assert.Equal(t, []string{
		"a/", "a/x=6", "a.~1~=7", "a.~2~=1", "b=8", "b.~1~/", "b.~1~/c=2", "d/", "d/kept=3", "d/new=9", "e -> b", "e.~1~=5",
	}, list(t, dir))
}

func TestACutChangesNothing(t *testing.T) {
	d, _ := newShare(t)
	deliver(t, d, "a=old")
	before := list(t, d.Dir)
	archive := pack(t, "a="+strings.Repeat("new", 300), "b=new")
	for n := 0; n < len(archive); n += 128 {
		_, err := receive(d, archive[:n])
		require.ErrorIs(t, err, outputs.ErrCut, "after %d bytes", n)
		require.Equal(t, before, list(t, d.Dir))
	}
	_, err := receive(d, bytes.Repeat([]byte("no archive"), 100))
	assert.ErrorIs(t, err, tar.ErrHeader)
	assert.NotErrorIs(t, err, outputs.ErrCut)
}

func TestTheRemainsOfAKilledServiceAreNotDelivered(t *testing.T) {
	d, _ := newShare(t)
	require.NoError(t, os.MkdirAll(filepath.Join(d.Dir, "train/.incoming-0/files/half"), 0o755))
	deliver(t, d)
	assert.Equal(t, []string{"train/", "train/1/", "train/1/0/"}, list(t, d.Dir))
}

func TestWhatIsLeftOutIsNamed(t *testing.T) {
	d, _ := newShare(t)
	good := []string{"a/up -> ..", "file=1"}
	deliver(t, d, good...)
	before := list(t, d.Dir)
	for _, bad := range []string{
		"../x=1", d.Dir + "/x=1", "a/../../x=1", strings.Repeat("x", 256) + "=1", "pipe\n", "file=2", "file/x=1", ". -> a",
		"x -> ..", "x -> " + d.Dir, "a/x -> ../..", "x -> a/up/..", "a/up/x -> ..", "x => a/up", "x => ../0/file",
	} {
		leftOut := deliver(t, d, append(good, bad)...)
		require.Len(t, leftOut, 1, bad)
		assert.NotContains(t, leftOut[0], "\n")
		assert.Equal(t, before, list(t, d.Dir), bad)
	}
	leftOut := deliver(t, d, strings.Fields(strings.Repeat("pipe ", 50))...)
	assert.Equal(t, []string{`"pipe": it is not a file, a directory or a link`, "and 30 more"}, leftOut[19:])
}

func TestProp_NoChainOfLinksLeavesTheDirectory(t *testing.T) {
	entry := rapid.StringMatching(`[ab](/[ab]){0,2}(/| [-=]> (a|b|\.|\.\.)(/(a|b|\.\.)){0,2})`)
	rapid.Check(t, func(r *rapid.T) {
		d, dir := newShare(t)
		for range 2 {
			deliver(r, d, rapid.SliceOfN(entry, 2, 8).Draw(r, "entries")...)
		}
		for _, entry := range list(r, dir) {
			name, _, _ := strings.Cut(entry, " -> ")
			if target, err := filepath.EvalSymlinks(filepath.Join(dir, name)); err == nil {
				require.True(r, strings.HasPrefix(target+"/", dir+"/"), "%s leads to %s", entry, target)
			}
		}
	})
}

func TestTheLimitCountsAllThatAShareHolds(t *testing.T) {
	d, dir := newShare(t)
	d.Limit = 100 << 10
	large := "a=" + strings.Repeat("x", 60<<10)
	deliver(t, d, large)
	deliver(t, d, large) // a file that is sent again counts once
	for reason, entries := range map[string][]string{
		"an earlier delivery":   {"b" + large},
		"a file that is moved":  {"a/" + large},
		"a hard link":           {large, "b => a"},
		"empty files":           {"b=", "c=", "d="},
		"implied directories":   {"b/c/d/"},
		"entries that are left": {"pipe", "pipe", "pipe"},
	} {
		_, err := receive(d, pack(t, entries...))
		assert.ErrorIs(t, err, outputs.ErrTooLarge, reason)
		assert.ErrorContains(t, err, "100 KiB")
		assert.Len(t, list(t, dir), 1, reason)
	}
}

func TestConcurrentDeliveriesShareTheLimit(t *testing.T) {
	d, dir := newShare(t)
	d.Limit = 3 * 16 << 10
	var wg sync.WaitGroup
	for i := range 10 {
		archive := pack(t, fmt.Sprint(i, "="))
		wg.Go(func() {
			if _, err := receive(d, archive); err != nil {
				assert.ErrorIs(t, err, outputs.ErrTooLarge)
			}
		})
	}
	wg.Wait()
	assert.Len(t, list(t, dir), 3)
}

func TestASparseFileCountsWithItsLength(t *testing.T) {
	source := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(source, "holes"), nil, 0o600))
	require.NoError(t, os.Truncate(filepath.Join(source, "holes"), 1<<20))
	archive, err := exec.Command("tar", "-cSf", "-", "-C", source, ".").Output()
	if err != nil || len(archive) > 1<<19 {
		t.Skipf("tar writes no sparse files here: %v", err)
	}
	d, dir := newShare(t)
	d.Limit = 1<<20 - 1
	_, err = receive(d, archive)
	require.ErrorIs(t, err, outputs.ErrTooLarge)
	d.Limit++
	_, err = receive(d, archive)
	require.NoError(t, err)
	assert.Equal(t, list(t, source), list(t, dir))
}

func TestRoomIsLeftOnTheDisk(t *testing.T) {
	shrinking := int64(1<<30 + 3<<20)
	for reason, free := range map[string]func() (bytes, inodes int64){
		"too few bytes":           func() (int64, int64) { return 1<<30 + 1<<19, 1e6 },
		"too few inodes":          func() (int64, int64) { return 1 << 40, 10_000 },
		"another writer fills it": func() (int64, int64) { shrinking -= 1 << 20; return shrinking, 1e6 },
	} {
		outputs.SetDisk(t, free)
		d, _ := newShare(t)
		_, err := receive(d, pack(t, "a="+strings.Repeat("x", 1<<20)))
		assert.ErrorIs(t, err, outputs.ErrDiskFull, reason)
		assert.Equal(t, []string{"train/"}, list(t, d.Dir), reason)
	}
}

func TestADeliveryOutlastsTheDeadlinesOfTheServer(t *testing.T) {
	d, dir := newShare(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.NoError(t, http.NewResponseController(w).SetReadDeadline(time.Now()))
		assert.NoError(t, http.NewResponseController(w).SetWriteDeadline(time.Now()))
		_, err := outputs.Receive(w, r, d)
		assert.NoError(t, err)
	}))
	defer server.Close()
	response, err := http.Post(server.URL, "application/x-tar", bytes.NewReader(pack(t, "a="+strings.Repeat("x", 1<<20))))
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	assert.Len(t, list(t, dir), 1)
}
