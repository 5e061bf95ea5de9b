package agents_test

import (
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/slurm"
	"github.com/swactor/provisioning/internal/format/archive"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

func filesOf(version string) fs.FS { return fstest.MapFS{"app": {Data: []byte(version), Mode: 0o644}} }

func (w *world) archiveOf(version string) *archive.Archive {
	files, err := archive.PackScreened(filesOf(version), nil)
	require.NoError(w.t, err)
	return files
}

func (w *world) ship(version string) {
	boot, err := w.Process().Scaler.Ship(w.group.Boot, agents.Program{Files: filesOf(version)})
	require.NoError(w.t, err)
	w.group.Boot = boot
}

// storedVersions reads the store itself, and not the controller's memory.
func (w *world) storedVersions() (versions []string) {
	for _, version := range []string{"a", "b", "c"} {
		for record, err := range w.Store.Load(w.t.Context()) {
			require.NoError(w.t, err)
			if strings.HasSuffix(record.Key, w.archiveOf(version).Records("w")[0].Key) {
				versions = append(versions, version)
			}
		}
	}
	return versions
}

func (w *world) download(h *jobworld.Host) *httptest.ResponseRecorder {
	request, answer := httptest.NewRequest("POST", home.URL+"/agents", strings.NewReader("install=files")), httptest.NewRecorder()
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Authorization", "Bearer "+home.Credential(h.Key))
	w.Process().Routes.ServeHTTP(answer, request)
	return answer
}

func TestShipPutsTheProgramIntoTheSpec(t *testing.T) {
	scaler, err := agents.New(agents.Config{Group: "w", System: new(jobworld.System), Max: 1})
	require.NoError(t, err)
	plain := slurm.Boot() // it rewrites the shim
	ship := func(program agents.Program) p.BootSpec {
		boot, err := scaler.Ship(plain, program)
		require.NoError(t, err)
		return boot
	}
	a := ship(agents.Program{Files: filesOf("a")})
	require.Equal(t, a, ship(agents.Program{Files: filesOf("a")}))
	require.NotEqual(t, a, ship(agents.Program{Files: filesOf("b")}))
	require.NotEqual(t, a, ship(agents.Program{Files: filesOf("a"), Setup: []string{"make"}}))
	require.NotEqual(t, a, ship(agents.Program{Files: filesOf("a"), Ignore: func(path string) bool { return path == "app" }}))
	require.Equal(t, slurm.Boot(), ship(agents.Program{}), "a group without a program keeps its machines")

	_, err = scaler.Ship(p.BootSpec{StartSwactorCommand: "agent"}, agents.Program{Setup: []string{"make"}})
	require.ErrorIs(t, err, p.ErrInvalidConfig)
	_, err = scaler.Ship(plain, agents.Program{Files: os.DirFS("no such directory")})
	require.ErrorIs(t, err, p.ErrInvalidConfig)
}

func TestAMachineGetsOnlyTheFilesOfItsSpec(t *testing.T) {
	inWorld(t, agents.Config{Max: 3}, func(w *world) {
		w.submit(1, 5*time.Hour)
		for _, version := range []string{"a", "b"} {
			w.run(10 * time.Minute)
			w.ship(version)
			w.setImage(version)
			require.Contains(w.t, w.storedVersions(), version)
			w.run(10 * time.Minute)
			w.submit(1, 5*time.Hour)
		}
		w.start() // this process has only the store
		w.run(time.Minute)
		var images []string
		for _, h := range w.live() {
			if images = append(images, h.Image); h.Image == "v1" {
				require.Equal(w.t, http.StatusNotFound, w.download(h).Code)
			} else {
				require.Equal(w.t, w.archiveOf(h.Image).Bytes(), w.download(h).Body.Bytes())
			}
		}
		require.Subset(w.t, images, []string{"v1", "a", "b"})
	})
}

func TestFilesGoWithTheirLastMachineOrFallback(t *testing.T) {
	inWorld(t, agents.Config{Max: 2}, func(w *world) {
		w.ship("a")
		w.setImage("v1")
		first := w.group
		w.submit(1, time.Hour)
		w.run(2 * time.Hour)
		require.Empty(w.t, w.live())

		w.ship("b")
		w.setImage("v1")
		w.start()
		w.run(time.Minute)
		require.Equal(w.t, []string{"a", "b"}, w.storedVersions(), "a is the fallback")
		w.ship("c")
		w.setImage("v1")
		w.run(time.Minute)
		require.Equal(w.t, []string{"a", "c"}, w.storedVersions())
		w.submit(1, 3*time.Hour)
		w.run(2 * time.Hour)
		require.Equal(w.t, []string{"c"}, w.storedVersions())
		require.ErrorIs(w.t, w.Process().SetGroup(w.t.Context(), w.Controller().Update, first), p.ErrInvalidConfig)

		require.NoError(w.t, w.Controller().Update(w.t.Context(), func(shape *p.ClusterShape) { shape.Groups = nil }))
		w.run(time.Minute)
		require.Equal(w.t, []string{"c"}, w.storedVersions(), "its machine still has a job")
		w.run(2 * time.Hour)
		require.Empty(w.t, w.storedVersions())

		w.setImage("v1")
		require.Equal(w.t, []string{"c"}, w.storedVersions(), "the group is back")
	})
}

// Without SetGroup, the shape can be stored before its files.
func TestNoMachineGetsFilesThatTheStoreLacks(t *testing.T) {
	inWorld(t, agents.Config{Max: 1}, func(w *world) {
		w.ship("a")
		w.start()
		require.NoError(w.t, w.Controller().Update(w.t.Context(), func(shape *p.ClusterShape) { shape.Groups[0].Boot = w.group.Boot }))
		w.submit(1, time.Hour)
		w.run(3 * time.Minute)
		require.ErrorContains(w.t, w.stats().Err, "not in the store")
		require.Equal(w.t, http.StatusNotFound, w.download(w.Hosts[0]).Code)

		w.Store.Fail(errors.New("no space left"))
		w.ship("a")
		answered := make(chan int, 1)
		go func() { answered <- w.download(w.Hosts[0]).Code }()
		w.run(time.Minute)
		require.Empty(w.t, answered)
		w.Store.Fail(nil)
		require.Equal(w.t, http.StatusOK, <-answered)
		require.Equal(w.t, []string{"a"}, w.storedVersions())
		w.run(time.Minute)
		require.NoError(w.t, w.stats().Err)
	})
}

func TestFilesThatGitIgnoresStayOnlyUntilAnEdit(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	write(".gitignore", "key")
	write("key", "secret")
	write("app", "1")
	require.NoError(t, exec.Command("git", "init", "-q", dir).Run())
	earlier, err := archive.Pack(os.DirFS(dir), nil)
	require.NoError(t, err)

	inWorld(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
		deploy := func(files fs.FS) (machine p.ExternalKey, hasKey bool) {
			w.start()
			w.group.Boot, err = w.Process().Scaler.Ship(agents.Boot("agent"), agents.Program{Files: files})
			require.NoError(w.t, err)
			w.setImage("v1")
			w.run(time.Hour)
			require.Len(w.t, w.live(), 1)
			plain, err := gzip.NewReader(w.download(w.live()[0]).Body)
			require.NoError(w.t, err)
			text, err := io.ReadAll(plain)
			require.NoError(w.t, err)
			return w.live()[0].Key, strings.Contains(string(text), "secret")
		}
		first, hasKey := deploy(earlier)
		require.True(w.t, hasKey)
		same, _ := deploy(os.DirFS(dir))
		require.Equal(w.t, first, same)
		write("app", "2")
		_, hasKey = deploy(os.DirFS(dir))
		require.False(w.t, hasKey)
	})
}
