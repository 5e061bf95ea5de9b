// Package planted shows that a suite can fail. It breaks the product in one place, without changing a file of the
// checkout, and expects the suite to notice.
//
// Put the table of a suite into a test with the build tag planted and a name that contains Planted.
package planted

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A Break is a change of the product that makes it misread what a release has stored.
type Break struct {
	Name string

	// Old is replaced by New in the one file of the product that has it. Choose a name or number of the format itself,
	// such as the key of a record, because ordinary work on the code never changes those.
	Old, New string

	// Dir has that file, and is relative to the root of the repository. Its tests and subdirectories are not searched.
	Dir string

	// Run selects the tests that have to fail, like the flag -run.
	Run string

	// Flags are further flags for those tests.
	Flags []string

	// Prints is a regular expression for their output, which shows that they fail for the right reason.
	Prints string
}

// Check builds the tests of the current directory once for each break, and runs those that have to fail.
//
// The break reaches the go command through GOFLAGS, so it also applies to programs that those tests build.
func Check(t *testing.T, breaks ...Break) {
	for _, b := range breaks {
		t.Run(b.Name, func(t *testing.T) { build(t, b).expectFailure(t, b) })
	}
}

// CheckTogether is like [Check], but plants all breaks in one build, which takes most of the time. So no break may make the
// tests of another print what that one expects.
func CheckTogether(t *testing.T, breaks ...Break) {
	suite := build(t, breaks...)
	for _, b := range breaks {
		t.Run(b.Name, func(t *testing.T) { suite.expectFailure(t, b) })
	}
}

// A brokenSuite is the compiled tests, with the environment in which they build a broken product too.
type brokenSuite struct {
	program string
	env     []string
	results map[string]result // by the arguments, because several breaks may show in one run
}

type result struct {
	output []byte
	err    error
}

func build(t *testing.T, breaks ...Break) brokenSuite {
	flags := goOutput(t, "env", "GOFLAGS") + " -overlay=" + writeOverlay(t, breaks)
	suite := brokenSuite{filepath.Join(t.TempDir(), "suite"), append(os.Environ(), "GOFLAGS="+flags), map[string]result{}}
	compile := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-o", suite.program, ".")
	compile.Env = suite.env
	if output, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("the suite does not compile: %v\n%s", err, output)
	}
	return suite
}

func (s brokenSuite) expectFailure(t *testing.T, b Break) {
	output, err := s.run(t, append([]string{"-test.run", b.Run}, b.Flags...))
	switch {
	case err == nil:
		t.Errorf("the suite does not notice the break:\n%s", output)
	case !strings.Contains(string(output), "--- FAIL"):
		t.Errorf("the suite did not run: %v\n%s", err, output)
	case !regexp.MustCompile(b.Prints).Match(output):
		t.Errorf("the suite fails, but does not print %q:\n%s", b.Prints, output)
	}
}

func (s brokenSuite) run(t *testing.T, args []string) ([]byte, error) {
	key := strings.Join(args, "\n")
	r, isKnown := s.results[key]
	if !isKnown {
		tests := exec.CommandContext(t.Context(), s.program, args...)
		tests.Env = s.env
		r.output, r.err = tests.CombinedOutput()
		s.results[key] = r
	}
	return r.output, r.err
}

// writeOverlay returns the path of a file for the flag -overlay.
func writeOverlay(t *testing.T, breaks []Break) string {
	root := goOutput(t, "list", "-m", "-f", "{{.Dir}}", "github.com/swactor/provisioning")
	texts := map[string]string{} // by the path of the original
	for _, b := range breaks {
		original, text := b.findFile(t, root)
		texts[original] = strings.ReplaceAll(cmp.Or(texts[original], text), b.Old, b.New)
	}
	broken := map[string]string{}
	for original, text := range texts {
		broken[original] = filepath.Join(t.TempDir(), filepath.Base(original))
		must(t, os.WriteFile(broken[original], []byte(text), 0o600))
	}

	replacements, err := json.Marshal(struct{ Replace map[string]string }{broken})
	must(t, err)
	overlay := filepath.Join(t.TempDir(), "overlay.json")
	must(t, os.WriteFile(overlay, replacements, 0o600))
	return overlay
}

func (b Break) findFile(t *testing.T, root string) (path, text string) {
	dir := filepath.Join(root, b.Dir)
	entries, err := os.ReadDir(dir)
	must(t, err)
	var found []string
	for _, entry := range entries {
		name := entry.Name()
		if entry.IsDir() || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".md") {
			continue
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		if strings.Contains(string(content), b.Old) {
			found = append(found, name)
			text = string(content)
		}
	}
	if len(found) != 1 {
		t.Fatalf("exactly one file in %s must have %q, but these do: %q", dir, b.Old, found)
	}
	return filepath.Join(dir, found[0]), text
}

func goOutput(t *testing.T, args ...string) string {
	command := exec.CommandContext(t.Context(), "go", args...)
	command.Stderr = t.Output()
	output, err := command.Output()
	must(t, err)
	return strings.TrimSpace(string(output))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
