// This file asks git what it ignores and what it tracks. Only git knows all of that: the user's global patterns count,
// and a tracked file is never ignored.

package checkout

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
)

// ErrGit means that a [GitRule] cannot be followed.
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

type pathSet map[string]bool

// addWithParents also adds the directories on the way to a path.
func (s pathSet) addWithParents(name string) {
	for ; name != "." && !s[name]; name = path.Dir(name) {
		s[name] = true
	}
}

// A View is git's view of a directory. The zero value tracks nothing, and ignores nothing.
type View struct {
	// ToNFC returns a name with composed accents, which is how git on macOS lists a decomposed one. If it is nil, git
	// is asked for the names on the disk. It may then take a tracked file with an accent for an untracked one.
	ToNFC func(name string) string

	entered []string // the directories about which git was asked
	tracked pathSet
	// visible also has the untracked files that are not ignored. So a secret that appears after git's look counts as ignored.
	visible pathSet
	// ignored is needed for directories, because git lists no empty one as visible.
	ignored pathSet
}

// Enter adds git's view of root, or of a repository below it, if the rule follows git there. The error wraps [ErrGit].
func (c *View) Enter(ctx context.Context, root, dir string, rule GitRule) error {
	if rule == GitOff || Repository(filepath.Join(root, dir)) == "" {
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
	if err != nil || IsTopOfRepository(dir) {
		return false, err
	}
	_, err = runGit(ctx, filepath.Dir(dir), "check-ignore", "--quiet", "--no-index", "./"+filepath.Base(dir))
	if exit, is := errors.AsType[*exec.ExitError](err); is && exit.ExitCode() == 1 {
		return false, nil
	}
	return err == nil, err
}

// read adds a directory below root, with its submodules and the other repositories in it.
func (c *View) read(ctx context.Context, root, dir string) error {
	visible, err := c.listFiles(ctx, filepath.Join(root, dir), "-t", "--cached", "--others")
	if err != nil {
		return err
	}
	for _, line := range visible {
		tag, name, _ := strings.Cut(line, " ")
		name = path.Join(dir, name)
		if c.visible.addWithParents(c.key(name)); tag != "?" {
			c.tracked.addWithParents(c.key(name))
		}
		if name != dir && IsTopOfRepository(filepath.Join(root, name)) {
			if err := c.read(ctx, root, name); err != nil {
				return err
			}
		}
	}
	options := []string{"--others", "--ignored"}
	if len(visible) > 0 { // git 2.39 fails if it would have to name a directory above this one
		options = append(options, "--directory")
	}
	ignored, err := c.listFiles(ctx, filepath.Join(root, dir), options...)
	for _, name := range ignored {
		c.ignored[c.key(path.Join(dir, name))] = true
	}
	return err
}

// IsTopOfRepository reports whether a directory, and not a link to one, has a .git.
func IsTopOfRepository(dir string) bool {
	info, err := os.Lstat(dir)
	return err == nil && info.IsDir() && hasGitDir(dir)
}

func hasGitDir(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, ".git"))
	return err == nil
}

// Repository returns the top of the work tree that has an absolute path, or "". It does not need git.
func Repository(dir string) string {
	for {
		if resolved, err := filepath.EvalSymlinks(dir); err == nil { // the directory may not exist yet
			dir = resolved
		}
		if hasGitDir(dir) {
			return dir
		} else if dir == filepath.Dir(dir) {
			return ""
		}
		dir = filepath.Dir(dir)
	}
}

func (c *View) key(name string) string {
	if c.ToNFC == nil {
		return name
	}
	return c.ToNFC(name)
}

func (c *View) listFiles(ctx context.Context, dir string, options ...string) ([]string, error) {
	arguments := append([]string{"ls-files", "-z", "--exclude-standard"}, options...)
	if c.ToNFC == nil {
		arguments = slices.Insert(arguments, 0, "-c", "core.precomposeUnicode=false")
	}
	out, err := runGit(ctx, dir, arguments...)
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

// Covers reports whether git has a say about a path.
func (c *View) Covers(name string) bool {
	return slices.ContainsFunc(c.entered, func(dir string) bool { return dir == "." || strings.HasPrefix(name, dir+"/") })
}

// Tracks reports whether a path is in the index, or is a directory on the way to one.
func (c *View) Tracks(name string) bool { return c.tracked[c.key(name)] }

// Ignores reports whether git leaves a path out.
func (c *View) Ignores(name string, isDir bool) bool {
	if name == "." || !c.Covers(name) || c.visible[c.key(name)] {
		return false
	}
	return !isDir || c.ignored[c.key(name)] || c.Ignores(path.Dir(name), true)
}
