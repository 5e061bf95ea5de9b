// Package checkout packs the files of a program without the secrets that lie beside them.
//
// A directory with a program is usually a checkout, and has keys that git ignores, or a file ".env". So both are left out
// unless they are asked for. Packages members, clusters and agents use [Source], and provisiond has patterns of its own on top
// of [View].
package checkout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/swactor/provisioning/internal/format/archive"
)

// A Source has the fields of a program that say what to ship.
type Source struct {
	Files   fs.FS
	Ignore  func(path string) bool // may be nil
	Include []string
	// Commands run among the files, so their programs must not be left out silently.
	Commands [][]string
}

// Packed is a Source at one moment.
type Packed struct {
	// Archive is final if IsSettled holds. Until then it only stands in for the result of Settle.
	Archive *archive.Archive

	source   Source
	withheld []string // the paths that are left out, although an earlier release would have shipped them
	refusal  error    // why the files cannot be deployed anew, or nil
}

// Pack reads the files. It has the errors of [archive.Pack].
func (s Source) Pack() (p Packed, err error) {
	if packed, is := s.Files.(*archive.Archive); is || s.Files == nil {
		return Packed{Archive: packed}, nil
	}
	s.Include = slices.Clone(s.Include)
	for i, name := range s.Include {
		if s.Include[i] = path.Clean(name); !fs.ValidPath(s.Include[i]) || name == "" {
			return Packed{}, fmt.Errorf("the path %q of Include is not inside the files", name)
		}
	}
	p.source = s
	git, err := s.askGit()
	if err != nil {
		p.refusal = fmt.Errorf(`%w; correct that, or add "." to Include to ship what git ignores`, err)
	}
	hasFile := false
	p.Archive, err = archive.PackScreened(s.Files, func(name string, isDir bool) bool {
		if s.Ignore != nil && s.Ignore(name) {
			return true
		}
		leavesOut := s.hides(name) || git.Ignores(name, isDir) && !s.includes(name)
		if leavesOut && !s.wasLeftOut(name, isDir) {
			p.withheld = append(p.withheld, name)
		}
		hasFile = hasFile || !leavesOut && !isDir
		return leavesOut
	})
	if !hasFile && p.withheld != nil {
		p.refusal = cmp.Or(p.refusal, errors.New(`all files are hidden or ignored by git; add "." to Include to ship what git ignores`))
	}
	p.refusal = cmp.Or(p.refusal, p.whyCommandFails())
	return p, err
}

// askGit returns the zero View for files that are not on the disk, such as an embed.FS.
func (s Source) askGit() (git View, err error) {
	root, err := s.Files.Open(".")
	if err != nil {
		return View{}, nil // The packer gets the same error.
	}
	defer root.Close()
	onDisk, isOnDisk := root.(*os.File)
	if !isOnDisk || slices.Contains(s.Include, ".") {
		return View{}, nil
	}
	dir, err := filepath.Abs(onDisk.Name())
	if err == nil {
		err = git.Enter(context.Background(), dir, ".", GitWherePresent)
	}
	return git, err
}

func isWithin(name, dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }

// includes reports whether a path is in Include, lies in a directory of it, or is on the way to one of its paths.
func (s Source) includes(name string) bool {
	return slices.ContainsFunc(s.Include, func(other string) bool { return isWithin(name, other) || isWithin(other, name) })
}

// hides reports whether a path has a hidden name, or lies in a hidden directory, that Include does not spell out. So "dist" does
// not bring "dist/.env" along, and ".config/app" does not bring ".config/key".
func (s Source) hides(name string) bool {
	for step := name; step != "."; step = path.Dir(step) {
		if archive.Hidden(step, false) {
			return !slices.ContainsFunc(s.Include, func(other string) bool {
				return isWithin(other, step) && (isWithin(name, other) || isWithin(other, name))
			})
		}
	}
	return false
}

// wasLeftOut is the filter of earlier releases, in which Ignore replaced the rule for hidden names.
func (s Source) wasLeftOut(name string, isDir bool) bool {
	if s.Ignore == nil {
		return archive.Hidden(name, isDir)
	}
	return s.Ignore(name)
}

func (p *Packed) whyCommandFails() error {
	for _, command := range p.source.Commands {
		for _, name := range p.withheld {
			if len(command) == 0 || !strings.Contains(command[0], "/") || !isWithin(path.Clean(command[0]), name) {
				continue
			}
			if _, err := fs.Stat(p.source.Files, path.Clean(command[0])); err == nil {
				return fmt.Errorf("a command runs %s, but %q is hidden or ignored by git; add that to Include, or to Ignore if the setup makes it", command[0], name)
			}
		}
	}
	return nil
}

// IsSettled is false if the archive depends on what is deployed; see Settle.
func (p *Packed) IsSettled() bool { return p.refusal == nil && p.withheld == nil }

// Settle makes the archive final, or returns why the files cannot be deployed. stored has the archives of the group.
//
// An upgrade must restart nothing, so an archive that an earlier release has packed by its own rules stays until the files
// are edited. For the same reason, files that are deployed already are never refused.
func (p *Packed) Settle(stored []archive.Identity, log *slog.Logger) error {
	if p.IsSettled() {
		return nil
	}
	hasDigest := func(a *archive.Archive) func(archive.Identity) bool {
		return func(id archive.Identity) bool { return id.Digest == a.Digest() }
	}
	isDeployed := slices.ContainsFunc(stored, hasDigest(p.Archive))
	inherited := slices.DeleteFunc(slices.Clone(stored), func(id archive.Identity) bool { return id.IsScreened })
	var earlier *archive.Archive
	if len(inherited) > 0 && p.withheld != nil {
		earlier, _ = archive.Pack(p.source.Files, p.source.wasLeftOut) // If that fails, the files have changed.
	}
	switch {
	case earlier != nil && slices.ContainsFunc(inherited, hasDigest(earlier)):
		p.Archive = earlier
		log.Warn("the machines have files that are hidden or that git ignores, because an earlier release has deployed them; "+
			"the next edit takes them away, so add those that are needed to Include", "paths", p.withheld)
	case isDeployed:
	case p.refusal != nil:
		return p.refusal
	default:
		log.Info("some files are hidden or ignored by git, and do not reach the machines unless Include has them", "paths", p.withheld)
	}
	*p = Packed{Archive: p.Archive}
	return nil
}
