// This file reads and edits the modules of a git repository.

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"
)

type repository struct {
	root    string
	modules []*goMod // each after those that it requires
}

type goMod struct {
	name string // of the file, relative to the root
	file *modfile.File
}

func (m *goMod) path() string      { return m.file.Module.Mod.Path }
func (m *goMod) tagPrefix() string { return strings.TrimSuffix(m.name, "go.mod") }
func (m *goMod) public() bool      { return !strings.Contains("/"+m.name, "/internal/") }

// open reads every tracked go.mod outside testdata.
func open(root string) (*repository, error) {
	r := &repository{root: root}
	names, err := r.git("ls-files", ":(glob)**/go.mod", ":(glob,exclude)**/testdata/**")
	if err != nil {
		return nil, err
	}
	var found []*goMod
	for name := range strings.FieldsSeq(names) {
		data, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			return nil, err
		}
		file, err := modfile.Parse(name, data, nil)
		if err != nil {
			return nil, err
		}
		if file.Module == nil {
			return nil, fmt.Errorf("%s has no module directive", name)
		}
		found = append(found, &goMod{name, file})
	}
	r.modules = inDependencyOrder(found)
	return r, nil
}

func inDependencyOrder(modules []*goMod) []*goMod {
	unvisited := map[string]*goMod{}
	for _, m := range modules {
		unvisited[m.path()] = m
	}
	var sorted []*goMod
	var visit func(path string)
	visit = func(path string) {
		if m := unvisited[path]; m != nil {
			delete(unvisited, path)
			for _, required := range m.file.Require {
				visit(required.Mod.Path)
			}
			sorted = append(sorted, m)
		}
	}
	for _, m := range modules {
		visit(m.path())
	}
	return sorted
}

// require sets the requirements between the modules to versions, which is keyed by
// module path. It writes nothing if a public module requires one that has no version.
func (r *repository) require(versions map[string]string) (changed bool, err error) {
	var edited []*goMod
	for _, m := range r.modules {
		for _, required := range m.file.Require {
			path := required.Mod.Path
			version, ok := versions[path]
			if !ok && m.public() && slices.ContainsFunc(r.modules, func(other *goMod) bool { return other.path() == path }) {
				return false, fmt.Errorf("%s requires %s, which is not part of that version", m.name, path)
			}
			if ok && version != required.Mod.Version {
				if err := m.file.AddRequire(path, version); err != nil {
					return false, err
				}
				edited = append(edited, m)
			}
		}
	}
	for _, m := range slices.Compact(edited) {
		if err := os.WriteFile(filepath.Join(r.root, m.name), modfile.Format(m.file.Syntax), 0o666); err != nil {
			return false, err
		}
	}
	return len(edited) > 0, nil
}

// latest returns the highest tagged version of m, or "". Filters are options of git tag.
func (r *repository) latest(m *goMod, filters ...string) (string, error) {
	tags, err := r.git(append([]string{"tag", "--list", m.tagPrefix() + "v*"}, filters...)...)
	if err != nil {
		return "", err
	}
	latest := ""
	for name := range strings.FieldsSeq(tags) {
		if version := strings.TrimPrefix(name, m.tagPrefix()); semver.Compare(version, latest) > 0 {
			latest = version
		}
	}
	return latest, nil
}

func (r *repository) git(args ...string) (string, error) { return r.gitWithInput("", args...) }

func (r *repository) gitWithInput(input string, args ...string) (string, error) {
	cmd := exec.Command("git", args...)
	cmd.Dir, cmd.Stdin, cmd.Stderr = r.root, strings.NewReader(input), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w", strings.Join(args, " "), err)
	}
	return strings.TrimRight(string(out), "\n"), nil
}
