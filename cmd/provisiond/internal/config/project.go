// This file has the notes about the project around a file: its scripts, and its other jobs.
//
// They are only notes. To act on one would change an archive in an upgrade, and so run a finished task again.

package config

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/packing"
)

// shipment is the directory of a group as its machines would get it.
type shipment struct {
	*Group
	modes     map[string]fs.FileMode // of each path in the archive
	omissions packing.Omissions
}

func (s shipment) has(name string) bool { _, has := s.modes[name]; return has }

// ProjectNotes returns what a person should know before a job runs, such as a script that is not shipped.
// It says nothing about the files of a group that has no entry in directories.
func (f *File) ProjectNotes(directories map[provisioning.NodeGroupID]packing.Packed) []Fault {
	w := &warner{File: f, found: f.Warnings()}
	for _, g := range f.Groups {
		w.shellOfTexts(g)
		if packed := directories[g.Spec.GroupID]; packed.Archive != nil {
			s := shipment{g, packed.Modes(), packed.Omissions}
			w.otherJobs(s)
			w.filesToRun(s)
		}
	}
	return w.notes
}

// isLocal reports whether a group may get machines that are processes of this host.
func (f *File) isLocal(g *Group) bool {
	return slices.ContainsFunc(g.Providers(), func(name provisioning.ProviderKind) bool { return f.Providers[name].Kind == "local" })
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
