//go:build proof

package planted

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// lossBugs make a known loss more frequent. That loss is no offence, so the judge has to notice it by its bounds.
var lossBugs = []struct {
	bug
	test, loss string
}{
	{bug{"an image is never halted", "decide_fallback.go",
		"return r.canHalt(g) && int64(r.failureCount) >=", "return false && int64(r.failureCount) >="},
		"^TestProp_Images$/^fixed$/^short-lived$", "a bad image is not halted within six hours"},
}

// TestLossBugsAreFound only checks in its short form that the bugs apply to the source.
func TestLossBugsAreFound(t *testing.T) {
	found := 0
	for _, b := range lossBugs {
		t.Run(b.name, func(t *testing.T) {
			overlay := b.overlay(t)
			if !verify.Full() {
				return
			}
			judge := filepath.Join(t.TempDir(), "judge")
			build := exec.Command("go", "test", "-c", "-tags", "proof", "-vet=off", "-overlay", overlay, "-o", judge, "./internal/test/sim/judge")
			build.Dir = root
			out, err := build.CombinedOutput()
			require.NoError(t, err, "%s", out)

			requireFailure := func(message string, flags ...string) {
				out, err := exec.Command(judge, append(flags, "-test.run", b.test)...).CombinedOutput()
				require.Error(t, err, "%s is not found", b.name)
				require.Contains(t, string(out), message)
				for line := range strings.Lines(string(out)) {
					if strings.Contains(line, message) {
						t.Log(strings.TrimSpace(line))
					}
				}
			}
			requireFailure("has a loss that fixed_test.go does not list: " + b.loss)
			requireFailure("runs that allow that "+b.loss+" is ", "-verify")
			found++
		})
	}
	verify.Exactly(t, "planted losses that the bounds of the judge find", found, verify.Target(len(lossBugs), 0))
}
