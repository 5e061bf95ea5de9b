//go:build proof

package planted

import (
	"os/exec"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

const exampleService = "examples/clusters/service.go"

// exampleBugs are mistakes that a user could make in a service.
var exampleBugs = []bug{
	{"the room of a machine is given away before it is gone", exampleService,
		"free -= len(c.controller.Slots())",
		"free -= c.size()"},
	{"admission counts machines and not slots", exampleService,
		"free -= len(c.controller.Slots())",
		"free -= c.controller.Status().Billed"},
	{"a restart does not finish a deletion", exampleService,
		"if c.deleting() { // the last process has not finished that",
		"if false {"},
	{"the store is removed although the teardown was cut off", exampleService,
		"gone = err == nil",
		"gone = true"},
}

// TestExampleBugsAreFound shows that the short test which users are told to copy is worth copying. It runs that
// test as they would, with rapid's default of 100 checks. The short form plants only the last bug.
func TestExampleBugsAreFound(t *testing.T) {
	found := 0
	for i, b := range exampleBugs {
		if overlay := b.overlay(t); verify.Full() || i == len(exampleBugs)-1 {
			run := exec.Command("go", "test", "-vet=off", "-overlay", overlay, "./examples/clusters", "-run", "^TestProp_",
				"-rapid.seed", strconv.FormatUint(verify.Seed(), 10), "-rapid.nofailfile", "-rapid.shrinktime", "1ns")
			run.Dir = root
			out, err := run.CombinedOutput()
			require.Error(t, err, "%s is not found", b.name)
			require.Contains(t, string(out), "--- FAIL: TestProp_", b.name) // and not the build
			t.Logf("%s: %s", b.name, failedAfter.Find(out))
			found++
		}
	}
	verify.Exactly(t, "planted bugs of a service that its random test finds", found, verify.Target(len(exampleBugs), 1))
}
