package oldstores_test

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/format/archive"
	"github.com/swactor/provisioning/members"
)

// shipped returns the files of a program as a manager has stored them for the machines.
func shipped(t *testing.T, program members.Program) (names []string) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		m, _, _ := w.manage(context.Background(), new(fakebackend.Store), true)
		c := w.reach(m, "c", clusters.Groups{"app": serving(1, members.Group{Program: &program})})
		require.NoError(t, fs.WalkDir(c.Spec.Groups["app"].Members.Program.Files, ".", func(name string, _ fs.DirEntry, err error) error {
			names = append(names, name)
			return err
		}))
	})
	return names
}

func TestACheckoutShipsNoSecret(t *testing.T) {
	files := os.DirFS(checkout(t, map[string]string{"app.py": "", "tests/a.py": "", ".gitignore": "credentials.json\n", "credentials.json": "secret", ".env": "secret"}))
	t.Run("a file that git ignores", func(t *testing.T) {
		names := shipped(t, members.Program{Files: files})
		require.Contains(t, names, "app.py")
		require.NotContains(t, names, "credentials.json")
	})
	t.Run("a dot file beside an Ignore", func(t *testing.T) {
		names := shipped(t, members.Program{Files: files, Ignore: func(path string) bool { return path == "tests" }})
		require.NotContains(t, names, "tests")
		require.False(t, slices.Contains(names, ".env") || slices.Contains(names, ".git"), ".env or .git is shipped")
	})
}

func TestADirectoryThatGitIgnoresIsShippedWhole(t *testing.T) {
	dir := checkout(t, map[string]string{"main.go": "", ".gitignore": "dist\n", "dist/server": "", ".env": ""})
	require.Contains(t, shipped(t, members.Program{Files: os.DirFS(dir + "/dist")}), "server")
}

func TestIncludeTakesPathsBack(t *testing.T) {
	dir := checkout(t, map[string]string{".gitignore": "dist\n", "dist/app": "", "dist/.env": "", ".config/app": "", ".config/key": "", ".env": ""})
	names := shipped(t, members.Program{Files: os.DirFS(dir), Include: []string{"dist/", ".config/app"}})
	require.Equal(t, []string{".", ".config", ".config/app", "dist", "dist/app"}, names)

	_, err := members.New(members.Group{ID: "w", Program: &members.Program{Files: os.DirFS(dir), Include: []string{"../x"}, Command: []string{"serve"}}})
	require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
}

func TestFilesThatCannotWorkAreRefused(t *testing.T) {
	dir := checkout(t, map[string]string{"main.go": "", ".gitignore": "bin\ndist/*\n.venv\n", "bin/a": "", "dist/a.js": "", ".venv/python": "", ".env": ""})
	for name, c := range map[string]struct {
		edit    func(*members.Program)
		include string
	}{
		"an ignored command":      {func(p *members.Program) { p.Command = []string{"./bin/a"} }, "bin"},
		"an ignored health check": {func(p *members.Program) { p.Health = []string{"bin/a"} }, "bin"},
		"no file at all":          {func(p *members.Program) { p.Files = os.DirFS(dir + "/dist") }, "."},
		"a hidden command that Ignore has spared": {func(p *members.Program) {
			p.Command, p.Ignore = []string{".venv/python"}, func(string) bool { return false }
		}, ".venv"},
	} {
		t.Run(name, func(t *testing.T) {
			playHome(t, func(t *testing.T, w *homeWorld) {
				m, _, _ := w.manage(context.Background(), new(fakebackend.Store), true)
				app := serving(1, members.Group{Program: &members.Program{Files: os.DirFS(dir)}})
				c.edit(app.Members.Program)
				err := m.Apply(t.Context(), "c", clusters.Spec{Groups: clusters.Groups{"app": app}})
				require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
				require.ErrorContains(t, err, strconv.Quote(c.include))

				app.Members.Program.Include = []string{c.include}
				require.NoError(t, m.Apply(t.Context(), "c", clusters.Spec{Groups: clusters.Groups{"app": app}}))
			})
		})
	}
}

// deployers deploy some files as the next process of a service would, and return the error.
var deployers = map[string]func(*homeWorld, provisioning.Store, fs.FS) error{
	"manager": func(w *homeWorld, store provisioning.Store, files fs.FS) error {
		m, _, stop := w.manage(context.Background(), store, true)
		defer stop()
		defer time.Sleep(20 * time.Minute)
		app := serving(2, members.Group{Program: &members.Program{Files: files}})
		return m.Apply(w.t.Context(), "c", clusters.Spec{Groups: clusters.Groups{"app": app}})
	},
	"keeper": func(w *homeWorld, store provisioning.Store, files fs.FS) error {
		w.program = &members.Program{Files: files, Command: []string{"serve"}}
		config := w.configure(store, 2)
		if _, err := provisioning.NewController(config); err != nil {
			return err
		}
		w.runController(store, 2, 20*time.Minute).stop()
		return nil
	},
}

func TestFilesThatAnEarlierReleaseHasShippedStayUntilAnEdit(t *testing.T) {
	for name, deploy := range deployers {
		t.Run(name, func(t *testing.T) {
			dir := checkout(t, map[string]string{"app.py": "1", ".gitignore": "key.json\n", "key.json": "secret", ".env": ""})
			earlier, err := archive.Pack(os.DirFS(dir), nil)
			require.NoError(t, err)
			playHome(t, func(t *testing.T, w *homeWorld) {
				store := new(fakebackend.Store)
				require.NoError(t, deploy(w, store, earlier))
				for range 2 {
					require.NoError(t, deploy(w, store, os.DirFS(dir)))
					require.EqualValues(t, 2, w.starts.Load())
				}

				require.NoError(t, os.WriteFile(filepath.Join(dir, "app.py"), []byte("2"), 0o644))
				require.NoError(t, deploy(w, store, os.DirFS(dir)))
				require.EqualValues(t, 4, w.starts.Load())
				require.NoError(t, os.WriteFile(filepath.Join(dir, "key.json"), []byte("another"), 0o644))
				require.NoError(t, deploy(w, store, os.DirFS(dir)))
				require.EqualValues(t, 4, w.starts.Load(), "the key is no longer a part of the program")
			})
		})
	}
}

func TestWithoutGitOnlyChangedFilesOfACheckoutAreRefused(t *testing.T) {
	for name, deploy := range deployers {
		t.Run(name, func(t *testing.T) {
			dir := checkout(t, map[string]string{"app.py": "1", ".env": ""})
			playHome(t, func(t *testing.T, w *homeWorld) {
				store := new(fakebackend.Store)
				require.NoError(t, deploy(w, store, os.DirFS(dir)))
				t.Setenv("PATH", "")
				require.NoError(t, deploy(w, store, os.DirFS(dir)))

				require.NoError(t, os.WriteFile(filepath.Join(dir, "app.py"), []byte("2"), 0o644))
				err := deploy(w, store, os.DirFS(dir))
				require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
				require.ErrorContains(t, err, "git")
				require.EqualValues(t, 2, w.starts.Load())
			})
		})
	}
}
