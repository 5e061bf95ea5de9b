package provisioning

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// docFiles returns the names and texts of README.md and what it links to beside it.
func docFiles(t *testing.T) map[string]string {
	names, err := filepath.Glob("docs/*.md")
	require.NoError(t, err)
	texts := make(map[string]string)
	for _, name := range append(names, "README.md", "CHANGELOG.md") {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		texts[name] = string(text)
	}
	return texts
}

// TestDocs compares the ladder and the examples in the documentation with the code.
// Run go test -run TestDocs -update to write them again.
func TestDocs(t *testing.T) {
	ladders, examples, outputs := 0, 0, 0
	for name, was := range docFiles(t) {
		ladders += strings.Count(was, ladderBegin)
		examples += strings.Count(was, "<!-- example: ")
		outputs += strings.Count(was, "<!-- output: ")
		is := docOutputs(t, docExamples(t, docLadder(t, docExits(docFuncs(t, was)))))
		if *updateGolden {
			require.NoError(t, os.WriteFile(name, []byte(is), 0o644))
			continue
		}
		require.True(t, is == was, "%s differs from the code; run this test with -update", name) // the texts are long
	}
	require.Equal(t, 1, ladders)
	require.Contains(t, docFiles(t)["docs/change.md"], "<!-- exits -->\n")
	require.Positive(t, examples)
	require.Positive(t, outputs)
}

// An author leaves an empty block for -update to fill. That must not take the text up to the next block with it.
func TestDocsKeepTheTextAfterAnEmptyBlock(t *testing.T) {
	const rest = "\nSome text.\n\n```\noutput\n```\n"
	for _, mark := range []string{"func: agents/example_test.go scaleSlurm", "example: ExampleController"} {
		text := docExamples(t, docFuncs(t, "<!-- "+mark+" -->\n```go\n```\n"+rest))
		require.Contains(t, text, "NewController", mark)
		require.Contains(t, text, rest, mark)
	}
}

func TestDocsAreListedInTheIndex(t *testing.T) {
	files := docFiles(t)
	index := files["docs/README.md"]
	require.Contains(t, files["README.md"], "(docs/README.md)")
	delete(files, "README.md")
	delete(files, "docs/README.md")
	for name := range files {
		link, err := filepath.Rel("docs", name)
		require.NoError(t, err)
		require.True(t, strings.Contains(index, "("+filepath.ToSlash(link)+")"), "docs/README.md lacks %s", name)
	}
}

// TestDocsExplainEveryWait: docs/operate.md has a row for each rule that waits.
func TestDocsExplainEveryWait(t *testing.T) {
	text := docFiles(t)["docs/operate.md"]
	for i := range ladder {
		if ladder[i].until != nil {
			require.Contains(t, text, "\n| `"+ladder[i].Name+"` |")
		}
	}
}

var (
	docLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	docHeading = regexp.MustCompile(`(?m)^#+ (.*)$`)
)

// TestDocsLinks follows every relative link, and every anchor in a Markdown file.
func TestDocsLinks(t *testing.T) {
	anchors := func(text string) (all []string) {
		for _, heading := range docHeading.FindAllStringSubmatch(text, -1) {
			anchor := regexp.MustCompile("[^a-z0-9 -]").ReplaceAllString(strings.ToLower(heading[1]), "")
			all = append(all, strings.ReplaceAll(anchor, " ", "-"))
		}
		return all
	}
	followed := 0
	for name, text := range docFiles(t) {
		for _, link := range docLink.FindAllStringSubmatch(text, -1) {
			path, anchor, hasAnchor := strings.Cut(link[1], "#")
			if strings.Contains(path, "://") {
				continue
			}
			followed++
			target := filepath.Join(filepath.Dir(name), path)
			if path == "" {
				target = name
			}
			_, err := os.Stat(target)
			require.NoError(t, err, "%s links to %s", name, link[1])
			if hasAnchor {
				content, err := os.ReadFile(target)
				require.NoError(t, err)
				require.Contains(t, anchors(string(content)), anchor, "%s links to %s", name, link[1])
			}
		}
	}
	require.Greater(t, followed, 20)
}

// TestDocsArchitectureNamesFilesThatExist covers the names of files and the patterns, such as
// pass*.go, that TestDocsLinks does not see. The page has to link to a file outside the root.
func TestDocsArchitectureNamesFilesThatExist(t *testing.T) {
	linkOutOfRoot := regexp.MustCompile(`\[[^]]*\]\(\.\./[^)]*/[^)]*\)`)
	page := linkOutOfRoot.ReplaceAllString(docFiles(t)["docs/architecture.md"], "")
	patterns := regexp.MustCompile(`[\w*]+\.go\b`).FindAllString(page, -1)
	require.NotEmpty(t, patterns)
	for _, pattern := range patterns {
		files, err := filepath.Glob(pattern)
		require.NoError(t, err)
		require.NotEmpty(t, files, "docs/architecture.md names %s, which is not in the root", pattern)
	}
}

// TestDocsArchitectureNamesCodeThatExists checks the identifiers in the part of the page that is
// about the root package, and that each component is declared in the file beside it.
func TestDocsArchitectureNamesCodeThatExists(t *testing.T) {
	page, _, found := strings.Cut(docFiles(t)["docs/architecture.md"], "\n## The packages around the root\n")
	require.True(t, found)
	page = regexp.MustCompile("(?s)"+ladderBegin+".*"+ladderEnd).ReplaceAllString(page, "") // TestDocs checks it.

	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	declared := make(map[string]bool)
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			maps.Copy(declared, declaredNames(t, file))
		}
	}

	components := regexp.MustCompile("(?m)^\\| `(.+)` \\| \\[[^]]+\\]\\(\\.\\./([^)]+)\\) \\|").FindAllStringSubmatch(page, -1)
	require.NotEmpty(t, components)
	for _, row := range components {
		inFile := declaredNames(t, row[2])
		for name := range strings.SplitSeq(row[1], "`, `") {
			require.True(t, inFile[name], "docs/architecture.md says that %s is in %s", name, row[2])
			declared[name] = true // It may be in a package below internal/core.
		}
	}

	for _, match := range regexp.MustCompile("`(\\w+(?:\\.\\w+)?)`").FindAllStringSubmatch(page, -1) {
		name := match[1]
		require.True(t, declared[name] || strings.HasSuffix(name, ".go"), "docs/architecture.md names %s, which the root does not declare", name)
	}
}

// declaredNames returns the names that a file declares outside of its functions. A field or a method
// is in the result both on its own and after its type, as in "cluster.advance".
func declaredNames(t *testing.T, file string) map[string]bool {
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	names := make(map[string]bool)
	var owner string // the type whose declaration is being visited
	ast.Inspect(parsed, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			names[node.Name.Name] = true
			if node.Recv != nil {
				receiver := strings.TrimPrefix(types.ExprString(node.Recv.List[0].Type), "*")
				names[receiver+"."+node.Name.Name] = true
			}
			return false
		case *ast.ValueSpec:
			for _, name := range node.Names {
				names[name.Name] = true
			}
			return false
		case *ast.TypeSpec:
			owner = node.Name.Name
			names[owner] = true
		case *ast.Field:
			for _, name := range node.Names {
				names[name.Name] = true
				names[owner+"."+name.Name] = true
			}
			return false
		}
		return true
	})
	return names
}

const ladderBegin, ladderEnd = "<!-- ladder -->\n", "<!-- /ladder -->"

// docLadder writes the rules between the two marks, if they are there.
func docLadder(t *testing.T, text string) string {
	before, rest, found := strings.Cut(text, ladderBegin)
	if !found {
		return text
	}
	_, after, found := strings.Cut(rest, ladderEnd)
	require.True(t, found)
	table := "| R | rule | action | why |\n|---|---|---|---|\n"
	for i := range ladder {
		table += fmt.Sprintf("| %d | `%s` | %s | %s |\n", ladder[i].Number, ladder[i].Name, docAction(&ladder[i]), ladder[i].Why)
	}
	return before + ladderBegin + table + ladderEnd + after
}

// docExits writes the reasons to leave after the line "<!-- exits -->".
func docExits(text string) string {
	turns := map[leaveTiming]string{atOnce: "at once", withinAllowance: "in the budget, after a stand-in", atBrake: "when the brake allows",
		atBrakeInOutage: "at once, but the brake applies if a look-up finds the loss during an outage", afterSlot: "when its slot is up"}
	blames := map[failureRule]string{noFailure: "no", success: "no; its spec has worked", interruption: "no", failureInMinReady: "within MinReadySeconds", failureIfEarly: "in its first half hour"}
	kept := map[bool]string{false: "goes", true: "stays"}
	table := "<!-- exits -->\n| reason | when | it goes | counts for HaltAfter | Pause | PauseAll |\n|---|---|---|---|---|---|\n"
	for _, e := range leaveRules {
		table += fmt.Sprintf("| `%s` | %s | %s | %s | %s | %s |\n", e.why, e.when, turns[e.timing], blames[e.countsAsFailure], kept[pauseGrowth.prevents(&e)], kept[pauseAll.prevents(&e)])
	}
	return regexp.MustCompile(`(?m)^<!-- exits -->\n(\|.*\n)*`).ReplaceAllLiteralString(text, table)
}

func docAction(r *rule) string {
	switch {
	case r.action == Dispatch && r.operation == NoOperation:
		return "Dispatch the remembered one"
	case r.action == Dispatch:
		return r.action.String() + " " + r.operation.String()
	case r.action == Fail:
		return "fault"
	case r.until != nil:
		return "wait"
	}
	return r.action.String()
}

// docExamples writes the body of an Example or Test function after each line
// "<!-- example: Name -->".
func docExamples(t *testing.T, text string) string {
	bodies := exampleBodies(t)
	place := regexp.MustCompile("(?m)^<!-- example: (\\w+) -->\n(```go\n(?s:.*?)^```\n)?")
	return place.ReplaceAllStringFunc(text, func(found string) string {
		name := place.FindStringSubmatch(found)[1]
		body, ok := bodies[name]
		require.True(t, ok, "there is no %s in this package", name)
		return "<!-- example: " + name + " -->\n```go\n" + body + "\n```\n"
	})
}

// docFuncs writes a whole function after each line "<!-- func: file name -->".
func docFuncs(t *testing.T, text string) string {
	place := regexp.MustCompile("(?m)^(<!-- func: (\\S+) (\\w+) -->\n)(```go\n(?s:.*?)^```\n)?")
	return place.ReplaceAllStringFunc(text, func(found string) string {
		match := place.FindStringSubmatch(found)
		mark, file, name := match[1], match[2], match[3]
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		code := regexp.MustCompile(`(?ms)^func (?:\([^)]*\) )?` + name + `\(.*?^}\n`).Find(source)
		require.NotEmpty(t, code, "there is no %s in %s", name, file)
		return mark + "```go\n" + string(code) + "```\n"
	})
}

// docOutputs writes the table that an Example function prints after each line
// "<!-- output: Name -->".
func docOutputs(t *testing.T, text string) string {
	bodies := exampleBodies(t)
	place := regexp.MustCompile(`(?m)^<!-- output: (\w+) -->\n(\|.*\n)*`)
	return place.ReplaceAllStringFunc(text, func(found string) string {
		name := place.FindStringSubmatch(found)[1]
		_, output, ok := strings.Cut(bodies[name], "// Output:\n")
		require.True(t, ok, "there is no %s with an output in this package", name)
		return "<!-- output: " + name + " -->\n" + strings.ReplaceAll(output, "// ", "") + "\n"
	})
}

func exampleBodies(t *testing.T) map[string]string {
	files, err := filepath.Glob("example*_test.go")
	require.NoError(t, err)
	bodies := make(map[string]string)
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		set := token.NewFileSet()
		parsed, err := parser.ParseFile(set, file, source, parser.ParseComments)
		require.NoError(t, err)
		for _, d := range parsed.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok || !strings.HasPrefix(f.Name.Name, "Example") && !strings.HasPrefix(f.Name.Name, "Test") {
				continue
			}
			body := string(source[set.Position(f.Body.Lbrace).Offset+1 : set.Position(f.Body.Rbrace).Offset])
			lines := strings.Split(strings.Trim(body, "\n"), "\n")
			for i := range lines {
				lines[i] = strings.TrimPrefix(lines[i], "\t")
			}
			bodies[f.Name.Name] = strings.TrimRight(strings.Join(lines, "\n"), "\n")
		}
	}
	return bodies
}
