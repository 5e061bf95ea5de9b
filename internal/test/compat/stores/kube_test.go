package stores

import (
	"flag"
	"os/exec"
	"strings"
	"testing"

	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// The fixtures of contrib/kube need an internal package of that module, so they lie beside it. The go command caches the result.
func TestKube(t *testing.T) {
	t.Parallel()
	run := func(test string, flags ...string) {
		args := append([]string{"test", "-C", "../../../../contrib/kube", "-v", "-run", "^" + test + "$", "."}, flags...)
		output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
		if err != nil || !strings.Contains(string(output), "--- PASS: "+test+" ") {
			t.Fatalf("%s has not passed: %v\n%s", test, err, output)
		}
	}
	if fixture.IsRecording() {
		run("TestRecordARelease", "-record", flag.Lookup("record").Value.String())
	}
	run("TestReleasedObjects")
}
