// This file compiles each single Go file that the documentation offers for copying.

package userbuild

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

// Inside its own package, a file can use the helpers of its neighbors and the internal packages of the
// repository. A user's copy cannot, so each file is compiled alone, in a module with another name.
func TestFilesToCopyCompileAlone(t *testing.T) {
	files := filesToCopy(t)
	for _, known := range []string{"example_backend_test.go", "service/manual_test.go", "examples/dbaas/restore.go"} {
		if !slices.Contains(files, known) {
			t.Errorf("the search of the documentation missed %s, and found only %v", known, files)
		}
	}
	for _, file := range files {
		t.Run(file, func(t *testing.T) {
			service := emptyModule(t, moduleOf(file))
			write(t, filepath.Join(service, filepath.Base(file)), string(readFile(t, filepath.Join(root, file))))
			// With -export, go list compiles the package and its tests, but does not spend time on linking.
			run(t, service, []string{"GOPROXY=off", "GOSUMDB=off", "GOWORK=off"}, "go", "list", "-mod=mod", "-trimpath", "-export", "-test", ".")
		})
	}
}

var (
	endOfSentence = regexp.MustCompile(`[.:]\s|\n\n|\|\n`)
	wordCopy      = regexp.MustCompile(`\b[Cc]opy\s+(\[|the example)|\bto\s+copy\b`)
	linkToGoFile  = regexp.MustCompile(`\]\(([^):\s]+\.go)\)`)
)

// filesToCopy returns the Go files that are linked from a sentence or a table row which tells the reader to copy
// something. The paths are relative to the root of the repository.
func filesToCopy(t *testing.T) []string {
	files := make(map[string]bool)
	for _, pattern := range []string{"README.md", "docs/*.md", "*/README.md", "contrib/*/README.md", "examples/*/README.md"} {
		pages, err := fs.Glob(os.DirFS(root), pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, page := range pages {
			for _, sentence := range endOfSentence.Split(string(readFile(t, filepath.Join(root, page))), -1) {
				if !wordCopy.MatchString(sentence) {
					continue
				}
				for _, link := range linkToGoFile.FindAllStringSubmatch(sentence, -1) {
					files[path.Join(path.Dir(page), link[1])] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(files))
}

// moduleOf returns the directory of the module that contains a file of the repository.
func moduleOf(file string) string {
	dir := filepath.Dir(filepath.Join(root, file))
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		dir = filepath.Dir(dir)
	}
}

// emptyModule returns a new module without code that can import the module in dir and its dependencies. The
// modules of this repository come from the working tree, and all others from the module cache.
func emptyModule(t *testing.T, dir string) string {
	dir, err := filepath.Abs(dir)
	if err != nil {
		t.Fatal(err)
	}
	run(t, dir, nil, "go", "mod", "download") // This needs no network once the cache has the dependencies.

	service := t.TempDir()
	for _, name := range []string{"go.mod", "go.sum"} {
		write(t, filepath.Join(service, name), string(readFile(t, filepath.Join(dir, name))))
	}
	mod := read(t, filepath.Join(dir, "go.mod"))
	name := mod.Module.Mod.Path
	edit := []string{"mod", "edit", "-module=example.com/service", "-require=" + name + "@v0.0.0", "-replace=" + name + "=" + dir}
	for _, r := range mod.Replace {
		edit = append(edit, "-replace="+r.Old.Path+"="+filepath.Join(dir, r.New.Path))
	}
	run(t, service, nil, "go", edit...)
	return service
}
