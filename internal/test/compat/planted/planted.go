// Package planted shows that a suite can fail. It breaks the product in one place, without changing a file of the
// checkout, and expects the suite to notice.
//
// Put the table of a suite into a test with the build tag planted and a name that contains Planted.
package planted

import (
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

	// Prints is a regular expression for their output, which shows that they fail for the right reason.
	Prints string
}

// Check runs the tests of the current directory once for each break.
//
// The break reaches the go command through GOFLAGS, so it also applies to programs that those tests build.
func Check(t *testing.T, breaks ...Break) {
	root := goOutput(t, "list", "-m", "-f", "{{.Dir}}", "github.com/swactor/provisioning")
	flags := goOutput(t, "env", "GOFLAGS")
	for _, b := range breaks {
		t.Run(b.Name, func(t *testing.T) {
			suite := exec.CommandContext(t.Context(), "go", "test", "-count=1", "-vet=off", "-run", b.Run, ".")
			suite.Env = append(os.Environ(), "GOFLAGS="+flags+" -overlay="+b.writeOverlay(t, root))
			output, err := suite.CombinedOutput()
			switch {
			case err == nil:
				t.Errorf("the suite does not notice the break:\n%s", output)
			case !strings.Contains(string(output), "--- FAIL"):
				t.Errorf("the suite did not run: %v\n%s", err, output)
			case !regexp.MustCompile(b.Prints).Match(output):
				t.Errorf("the suite fails, but does not print %q:\n%s", b.Prints, output)
			}
		})
	}
}

// writeOverlay returns the path of a file for the flag -overlay.
func (b Break) writeOverlay(t *testing.T, root string) string {
	original, text := b.findFile(t, root)
	dir := t.TempDir()
	broken := filepath.Join(dir, filepath.Base(original))
	must(t, os.WriteFile(broken, []byte(strings.ReplaceAll(text, b.Old, b.New)), 0o600))

	replacements, err := json.Marshal(struct{ Replace map[string]string }{map[string]string{original: broken}})
	must(t, err)
	overlay := filepath.Join(dir, "overlay.json")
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
