// This file asks git what it ignores and what it tracks. Only git knows all of that: the user's global patterns count,
// and a tracked file is never ignored.

package packing

import (
	"context"
	"errors"
	"fmt"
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

// ErrGit means that [Source.Git] cannot be followed.
var ErrGit = errors.New("git cannot say what to ship")

// GitRule says when to follow git, which is to leave out what it ignores, and to ship the dot files that it tracks.
// Stores have these words.
type GitRule string

const (
	// GitWherePresent follows the repository around the directory. If there is none, or if it ignores the directory itself,
	// as with the output of a build, this rule follows the repositories inside the directory.
	GitWherePresent GitRule = "auto"
	// GitRequired refuses a directory of which git ignores everything, and one with a .gitignore that is in no repository.
	GitRequired GitRule = "required"
	GitOff      GitRule = "off"
)

// pathSet ignores the form of accents, because git on macOS lists composed names for decomposed ones.
type pathSet map[string]bool

func (s pathSet) has(name string) bool { return s[norm.NFC.String(name)] }

// addWithParents also adds the directories on the way to a path.
func (s pathSet) addWithParents(name string) {
	for name = norm.NFC.String(name); name != "." && !s[name]; name = path.Dir(name) {
		s[name] = true
	}
}

// checkout is git's view of a directory. The zero value tracks nothing, and ignores nothing.
type checkout struct {
	entered []string // the directories about which git was asked
	tracked pathSet
	// visible also has the untracked files that are not ignored. So a secret that appears after git's look counts as ignored.
	visible pathSet
	// ignored is needed for directories, because git lists no empty one as visible.
	ignored pathSet
}

// enter adds git's view of root, or of a repository below it, if the rule follows git there. The error wraps [ErrGit].
func (c *checkout) enter(ctx context.Context, root, dir string, rule GitRule) error {
	if rule == GitOff || statedir.Repository(filepath.Join(root, dir)) == "" {
		return nil
	}
	if len(c.entered) == 0 {
		c.tracked, c.visible, c.ignored = pathSet{}, pathSet{}, pathSet{}
	}
	if err := c.read(ctx, root, dir); err != nil {
		return fmt.Errorf("%w: %w", ErrGit, err)
	}
	if showsNothing := dir == "." && len(c.ignored) > 0 && len(c.visible) == 0; showsNothing {
		if rule == GitRequired {
			return fmt.Errorf("%w: it ignores the whole directory", ErrGit)
		}
		switch isIgnored, err := isItselfIgnored(ctx, root); {
		case err != nil:
			return fmt.Errorf("%w: %w", ErrGit, err)
		case isIgnored:
			return nil
		}
		for _, name := range slices.Sorted(maps.Keys(c.ignored)) { // git has listed only files
			c.ignored.addWithParents(path.Dir(name))
		}
	}
	c.entered = append(c.entered, dir)
	return nil
}

// isItselfIgnored tells a directory that a pattern names from one that merely has no other files than ignored ones.
func isItselfIgnored(ctx context.Context, dir string) (bool, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil || isTopOfRepository(dir) {
		return false, err
	}
	_, err = runGit(ctx, filepath.Dir(dir), "check-ignore", "--quiet", "--no-index", "./"+filepath.Base(dir))
	if exit, is := errors.AsType[*exec.ExitError](err); is && exit.ExitCode() == 1 {
		return false, nil
	}
	return err == nil, err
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

func listFiles(ctx context.Context, dir string, options ...string) ([]string, error) {
	out, err := runGit(ctx, dir, append([]string{"ls-files", "-z", "--exclude-standard"}, options...)...)
	return strings.FieldsFunc(out, func(r rune) bool { return r == 0 }), err
}

// runGit starts no monitor that the repository names. It drops the variables with which a hook of git would point it
// at another repository.
func runGit(ctx context.Context, dir string, arguments ...string) (string, error) {
	git := exec.CommandContext(ctx, "git", append([]string{"-C", dir, "-c", "core.fsmonitor="}, arguments...)...)
	git.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return slices.Contains([]string{"GIT_DIR", "GIT_COMMON_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"}, name)
	})
	out, err := git.Output()
	if exit, is := errors.AsType[*exec.ExitError](err); is {
		return "", fmt.Errorf("%w: %s", err, strings.Join(strings.Fields(string(exit.Stderr)), " "))
	}
	return string(out), err
}

// covers reports whether git has a say about a path.
func (c *checkout) covers(name string) bool {
	return slices.ContainsFunc(c.entered, func(dir string) bool { return dir == "." || strings.HasPrefix(name, dir+"/") })
}

func (c *checkout) tracks(name string) bool { return c.tracked.has(name) }

func (c *checkout) ignores(name string, isDir bool) bool {
	if name == "." || !c.covers(name) || c.visible.has(name) {
		return false
	}
	return !isDir || c.ignored.has(name) || c.ignores(path.Dir(name), true)
}
