// This file has the notes about the project around a file: its repository, and its other jobs.
//
// They are only notes. To act on one would change an archive in an upgrade, and so run a finished task again.

package config

import (
	"context"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/swactor/provisioning/cmd/provisiond/internal/packing"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
)

// shipment is the directory of a group as its machines would get it.
type shipment struct {
	*Group
	modes     map[string]fs.FileMode // of each path in the archive
	omissions packing.Omissions
}

func (s shipment) has(name string) bool { _, has := s.modes[name]; return has }

// ProjectNotes returns what a person should know before a job runs, such as a key that is shipped although git ignores it.
// It says nothing about the files of a group that has no entry in directories. Unlike [File.Notes], it may run git.
func (f *File) ProjectNotes(ctx context.Context, directories map[provisioning.NodeGroupID]packing.Packed) []Fault {
	w := &warner{File: f, found: f.Warnings()}
	for _, g := range f.Groups {
		w.shellOfTexts(g)
		if packed := directories[g.Spec.GroupID]; packed.Archive != nil {
			s := shipment{g, packed.Modes(), packed.Omissions}
			w.ignoredByGit(ctx, s)
			w.repositoryAround(g)
			w.otherJobs(s)
			w.filesToRun(s)
		}
	}
	return w.notes
}

func (w *warner) ignoredByGit(ctx context.Context, s shipment) {
	if slices.Contains(w.source.doc.Keys(s.Key), "gitignore") { // false is a decision too
		return
	}
	// Without the key, nobody has asked for git, so its failure is not worth a note.
	if names, err := packing.IgnoredByGit(ctx, s.Program.Dir, s.modes); err == nil && len(names) > 0 {
		w.note(s.Key+".files", `ships what git ignores: %s; add "gitignore: true" to leave that out, or "gitignore: false" if the machines need it`, display.Paths(names))
	}
}

// isLocal reports whether a group may get machines that are processes of this host.
func (f *File) isLocal(g *Group) bool {
	return slices.ContainsFunc(g.Providers(), func(name provisioning.ProviderKind) bool { return f.Providers[name].Kind == "local" })
}

func (p *Provider) hidesRepository() bool {
	return slices.ContainsFunc(p.groups, func(g *Group) bool { return g.Program.gitignore })
}

func (w *warner) repositoryAround(g *Group) {
	isExposed := func(name provisioning.ProviderKind) bool {
		return w.Providers[name].Kind == "local" && !w.Providers[name].hidesRepository()
	}
	if top := statedir.Repository(w.State); top != "" && slices.ContainsFunc(g.Providers(), isExposed) {
		w.note(g.Key, `has local machines inside the repository %s, so git in its commands works on your own checkout; `+
			`add "gitignore: true", which hides that from new machines`, top)
	}
}

// otherJobs finds what belongs to the other configuration files beside this one.
func (w *warner) otherJobs(s shipment) {
	entries, _ := os.ReadDir(w.Dir()) // a directory that cannot be listed has no job to speak of
	for _, entry := range entries {
		isYAML := slices.Contains([]string{".yaml", ".yml"}, filepath.Ext(entry.Name()))
		if !isYAML || !entry.Type().IsRegular() || entry.Name() == filepath.Base(w.Path) {
			continue
		}
		other, err := Read(filepath.Join(w.Dir(), entry.Name()))
		if err != nil { // it is the file of another tool
			continue
		}
		if patterns := s.patternsFor(other); len(patterns) > 0 {
			w.note(s.Key+".files", "ships the file, the secrets or the outputs of %s, whose changes count as an edit; leave them out with ignore: [%s]",
				entry.Name(), strings.Join(patterns, ", "))
		}
	}
}

// patternsFor returns the quoted value of ignore that also leaves out what belongs to another file, or nil if none of that is shipped.
func (s shipment) patternsFor(other *File) (patterns []string) {
	private := packing.Source{Dir: s.Program.Dir, Private: other.PrivatePaths()}.PrivateNames()
	outputs := packing.Source{Dir: s.Program.Dir, Outputs: other.outputs}.PrivateNames()
	names := slices.DeleteFunc(private, func(name string) bool { return !s.has(name) })
	if len(names) == 0 && !slices.ContainsFunc(outputs, s.has) {
		return nil
	}
	for _, name := range outputs { // also those that have yet to arrive, with the directories that they will create
		for path.Dir(name) != "." && !s.hasSibling(name) {
			name = path.Dir(name)
		}
		names = append(names, name)
	}
	for _, pattern := range slices.Concat(s.Program.ignore, slices.Sorted(slices.Values(names))) {
		if quoted := strconv.Quote(pattern); !slices.Contains(patterns, quoted) {
			patterns = append(patterns, quoted)
		}
	}
	return patterns
}

func (s shipment) hasSibling(name string) bool {
	for other := range s.modes {
		if other != name && path.Dir(other) == path.Dir(name) {
			return true
		}
	}
	return false
}
