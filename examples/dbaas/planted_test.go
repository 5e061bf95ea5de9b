package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each of these slips in service.go has to fail the property.
func TestPlantedBugsAreFound(t *testing.T) {
	if testing.Short() {
		t.Skip("it builds the example once for each bug; make verify runs it")
	}
	source := string(must(os.ReadFile("service.go")))
	for name, bug := range map[string]struct{ right, wrong, finding string }{
		"the database is no quorum":       {"Membership: members.Quorum, ", "", "a disk is lost"},
		"a new quota replaces machines":   {"Files: scripts, Env", "ReplacesMachines: true, Files: scripts, Env", "a disk is lost"},
		"a repeated request is a new job": {"Version: id", "Version: time.Now().String()", "one directory for each backup"},
	} {
		t.Run(name, func(t *testing.T) {
			require.Contains(t, source, bug.right)
			planted, overlay := filepath.Join(t.TempDir(), "service.go"), filepath.Join(t.TempDir(), "overlay.json")
			require.NoError(t, os.WriteFile(planted, []byte(strings.Replace(source, bug.right, bug.wrong, 1)), 0o600))
			require.NoError(t, os.WriteFile(overlay, must(json.Marshal(map[string]any{"Replace": map[string]string{"service.go": planted}})), 0o600))
			// Without -rapid.v, only a replay would be printed, and its goroutines may run in another order.
			out, err := exec.Command("go", "test", "-overlay", overlay, "-run", "TestProp", ".", "-rapid.v", "-rapid.checks=100", "-rapid.shrinktime=0", "-rapid.nofailfile").CombinedOutput()
			require.Error(t, err)
			require.Contains(t, string(out), bug.finding)
		})
	}
}
