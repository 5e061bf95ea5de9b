//go:build linux

// This file builds the whole Go programs of the docs against the checkout, and runs those that need no account.

package documented

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

const (
	library    = "github.com/swactor/provisioning"
	userModule = "example.com/service"
)

var requirement = regexp.MustCompile(`(?m)^\t(\S+) (v\S+)`)

// userModuleWith writes the docs into a module of another name, which cannot import the library's internal packages. A
// workspace gives it the checkout's modules and their dependencies. It takes over the other requirements of the examples.
func userModuleWith(t *testing.T, release docs) (dir string) {
	files := fstest.MapFS{}
	sums, requirements := "", []string{"go", "mod", "edit"}
	for _, name := range release.names(`^examples/|_test\.go$`) {
		switch text := release.text(name); path.Base(name) {
		case "go.sum":
			sums += text
		case "go.mod":
			for _, match := range requirement.FindAllStringSubmatch(text, -1) {
				if !strings.HasPrefix(match[1], library) {
					requirements = append(requirements, "-require="+match[1]+"@"+match[2])
				}
			}
		default:
			text = strings.ReplaceAll(text, `"`+library+"/examples/", `"`+userModule+"/examples/")
			files[name] = &fstest.MapFile{Data: []byte(text), Mode: release[name].Mode}
		}
	}
	dir = t.TempDir()
	require.NoError(t, os.CopyFS(dir, files))

	modules := []string{".", absolute(t, checkout)}
	for _, readme := range release.names(`^contrib/\w+/README\.md$`) {
		modules = append(modules, absolute(t, filepath.Join(checkout, path.Dir(readme))))
	}
	mustRun(t, dir, "go", "mod", "init", userModule)
	mustRun(t, dir, requirements...)
	writeFile(t, filepath.Join(dir, "go.sum"), sums)
	mustRun(t, dir, append([]string{"go", "work", "init"}, modules...)...)
	return dir
}

// packageSubjects returns a subject for each directory with Go files. Go itself runs the Example functions that state
// their output, and only compiles the others.
func packageSubjects(release docs, module string) (subjects []subject) {
	sources := map[string][]string{}
	for _, name := range release.names(`^examples/.*\.go$|_test\.go$`) {
		sources[path.Dir(name)] = append(sources[path.Dir(name)], name)
	}
	for dir, files := range sources {
		runs := slices.ContainsFunc(files, func(name string) bool { return runnable.MatchString(release.text(name)) })
		subjects = append(subjects, subject{"go/" + dir, files, func(t *testing.T) error {
			if demo, ok := demos[dir]; ok {
				return runDemo(t, filepath.Join(module, dir), demo)
			}
			if runs {
				_, err := output(tool(t, module, "go", "test", "-vet=off", "-tags=scripts", "-timeout", hangsAfter.String(), "-exec", absolute(t, "testdata/isolated.sh"), "./"+dir))
				return err
			}
			return compile(t, filepath.Join(module, dir))
		}})
	}
	return subjects
}

var runnable = regexp.MustCompile(`(?m)^\t// Output:|^func Test`)

// compile spends no time on linking.
func compile(t *testing.T, dir string) error {
	_, err := output(tool(t, dir, "go", "list", "-export", "-test", "."))
	return err
}

// demos are the examples that need no account and no server, each with the script in testdata that operates it. Those
// without a script need no input, and report in their exit status whether their steps have worked.
var demos = map[string]string{
	"examples/host":          "",
	"examples/processes":     "",
	"examples/quickstart":    "",
	"examples/survive":       "",
	"examples/runners/first": "first-pool.sh",
}

func runDemo(t *testing.T, source, script string) error {
	dir := shortTempDir(t)
	words := []string{filepath.Join(dir, "demo")}
	if _, err := output(tool(t, source, "go", "build", "-o", words[0], ".")); err != nil {
		return err
	}
	if script != "" {
		words = slices.Insert(words, 0, absolute(t, "testdata/"+script))
	}
	_, err := runIsolated(t, dir, words...)
	return err
}

// pageProgram is a program that the reader puts together from blocks.
type pageProgram struct {
	files []block // Each begins with the package clause.
	parts []block // all blocks that went into the files
}

// pagePrograms finds the programs of the pages. A file begins with "package main", and takes the blocks of functions
// that follow on its page. A provider's file has no function main, and goes with the one in contrib/README.md.
func pagePrograms(release docs) (programs []pageProgram) {
	const commonPage = "contrib/README.md"
	var common block
	for _, b := range release.blocks("go") {
		last := len(programs) - 1
		switch isFile := strings.HasPrefix(b.text, "package main\n"); {
		case isFile && b.page == commonPage:
			common = b
		case isFile && strings.HasPrefix(b.page, "contrib/"):
			programs = append(programs, pageProgram{[]block{b, common}, []block{b, common}})
		case isFile:
			programs = append(programs, pageProgram{[]block{b}, []block{b}})
		case last >= 0 && programs[last].files[0].page == b.page && strings.HasPrefix(b.text, "func "):
			programs[last].files[0].text += "\n" + b.text
			programs[last].parts = append(programs[last].parts, b)
		}
	}
	return programs
}

// pageProgramSubjects only compiles the programs, because they rent real machines.
func pageProgramSubjects(release docs, module string) (subjects []subject) {
	for i, program := range pagePrograms(release) {
		var pages []string
		for _, file := range program.files {
			pages = append(pages, file.page)
		}
		subjects = append(subjects, subject{"go/" + program.files[0].String(), pages, func(t *testing.T) error {
			dir := filepath.Join(module, fmt.Sprint("program", i))
			for j, file := range program.files {
				writeFile(t, filepath.Join(dir, fmt.Sprintf("file%d.go", j)), file.text)
			}
			return compile(t, dir)
		}})
	}
	return subjects
}

// operatorPage has excerpts of examples/operator and of its test.
const operatorPage = "docs/kubernetes.md"

// operatorTestHead has the imports that the page leaves out.
const operatorTestHead = `package main

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	ctrl "sigs.k8s.io/controller-runtime"

	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/contrib/kube/kubetest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members/memberstest"
)
`

// operatorSubjects compiles each block of the page as a test of the example, unless the example has all its paragraphs.
func operatorSubjects(release docs, module string) (subjects []subject) {
	sources := release.names(`^examples/operator/\w+\.go$`)
	isNew := func(paragraph string) bool {
		return !slices.ContainsFunc(sources, func(name string) bool { return strings.Contains(release.text(name), paragraph) })
	}
	for _, b := range release.blocks("go") {
		if b.page != operatorPage || !slices.ContainsFunc(strings.Split(b.text, "\n\n"), isNew) {
			continue
		}
		subjects = append(subjects, subject{"go/" + b.String(), append([]string{b.page}, sources...), func(t *testing.T) error {
			dir := filepath.Join(module, fmt.Sprint("operator", b.line))
			for _, name := range sources {
				writeFile(t, filepath.Join(dir, path.Base(name)), release.text(name))
			}
			writeFile(t, filepath.Join(dir, "page_test.go"), operatorTestHead+b.text)
			return compile(t, dir)
		}})
	}
	return subjects
}
