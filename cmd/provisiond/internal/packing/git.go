// This file asks git what it ignores and what it tracks. Only git knows all of that: the user's global patterns count,
// and a tracked file is never ignored.

package packing

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
)

// ErrGit means that [Source.Gitignore] cannot be followed.
var ErrGit = errors.New("git cannot say what to ship")

// pathSet ignores the form of accents, because git on macOS lists composed names for decomposed ones.
type pathSet map[string]bool

func (s pathSet) has(name string) bool { return s[norm.NFC.String(name)] }

// addWithParents also adds the directories on the way to a path.
func (s pathSet) addWithParents(name string) {
	for name = norm.NFC.String(name); name != "." && !s[name]; name = path.Dir(name) {
		s[name] = true
	}
}

// checkout is git's view of a directory. Nil tracks nothing, and ignores nothing.
type checkout struct {
	tracked pathSet
	// visible also has the untracked files that are not ignored. So a secret that appears after git's look counts as ignored.
	visible pathSet
	// ignored is needed for directories, because git lists no empty one as visible.
	ignored pathSet
}

// readCheckout returns nil outside a repository.
func readCheckout(ctx context.Context, dir string) (*checkout, error) {
	if statedir.Repository(dir) == "" {
		return nil, nil
	}
	c := &checkout{tracked: pathSet{}, visible: pathSet{}, ignored: pathSet{}}
	if err := c.read(ctx, dir, "."); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrGit, err)
	}
	if len(c.ignored) > 0 && len(c.visible) == 0 {
		return nil, fmt.Errorf("%w: it ignores the whole directory", ErrGit)
	}
	return c, nil
}

// read adds a directory below root, with its submodules and the other repositories in it.
func (c *checkout) read(ctx context.Context, root, dir string) error {
	visible, err := listFiles(ctx, filepath.Join(root, dir), "-t", "--cached", "--others")
	if err != nil {
		return err
	}
	for _, line := range visible {
		tag, name, _ := strings.Cut(line, " ")
		name = path.Join(dir, name)
		if c.visible.addWithParents(name); tag != "?" {
			c.tracked.addWithParents(name)
		}
		if name != dir && isTopOfRepository(filepath.Join(root, name)) {
			if err := c.read(ctx, root, name); err != nil {
				return err
			}
		}
	}
	options := []string{"--others", "--ignored"}
	if len(visible) > 0 { // git 2.39 fails if it would have to name a directory above this one
		options = append(options, "--directory")
	}
	ignored, err := listFiles(ctx, filepath.Join(root, dir), options...)
	for _, name := range ignored {
		c.ignored[norm.NFC.String(path.Join(dir, name))] = true
	}
	return err
}

func isTopOfRepository(dir string) bool {
	info, err := os.Lstat(dir)
	return err == nil && info.IsDir() && statedir.Exists(filepath.Join(dir, ".git"))
}

// listFiles starts no monitor that the repository names. It drops the variables with which a hook of git would point it
// at another repository.
func listFiles(ctx context.Context, dir string, options ...string) ([]string, error) {
	git := exec.CommandContext(ctx, "git", append([]string{"-C", dir, "-c", "core.fsmonitor=", "ls-files", "-z", "--exclude-standard"}, options...)...)
	git.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return slices.Contains([]string{"GIT_DIR", "GIT_COMMON_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"}, name)
	})
	out, err := git.Output()
	if exit, is := errors.AsType[*exec.ExitError](err); is {
		return nil, fmt.Errorf("%w: %s", err, strings.Join(strings.Fields(string(exit.Stderr)), " "))
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 }), err
}

func (c *checkout) tracks(name string) bool { return c != nil && c.tracked.has(name) }

func (c *checkout) ignores(name string, isDir bool) bool {
	if c == nil || name == "." || c.visible.has(name) {
		return false
	}
	return !isDir || c.ignored.has(name) || c.ignores(path.Dir(name), true)
}

// IgnoredByGit returns the paths of an archive of dir that git ignores, in order. A directory stands for all that it holds.
// The error wraps [ErrGit].
func IgnoredByGit(ctx context.Context, dir string, shipped map[string]fs.FileMode) (names []string, err error) {
	c, err := readCheckout(ctx, dir)
	for _, name := range slices.Sorted(maps.Keys(shipped)) {
		if c.ignores(name, shipped[name].IsDir()) && !c.ignores(path.Dir(name), true) {
			names = append(names, name)
		}
	}
	return names, err
}
