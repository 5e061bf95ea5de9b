//go:build unix

package labels

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/slurm"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// scontrol keeps the reason of the node "ours" beside itself. An administrator has drained "theirs".
const scontrol = `#!/bin/sh
for word; do
	case $word in reason=*) echo "${word#reason=}" >"$0.reason"; exit ;; esac
done
read -r reason <"$0.reason"
for node in "ours $reason" "theirs a broken fan"; do
	echo "NodeName=${node%% *} CPUAlloc=0 CPUEfctv=1 State=IDLE+DRAIN Partitions=batch Reason=${node#* } [root@2026-01-02T03:04:05]"
done
`

// A drain with an unknown reason reads as that of an administrator, so its machine would stay.
func TestSlurm(t *testing.T) {
	open := func(t *testing.T) (system *slurm.System, reasonFile string) {
		dir := t.TempDir()
		fixture.Must(t, os.WriteFile(filepath.Join(dir, "scontrol"), []byte(scontrol), 0o700))
		fixture.Must(t, os.WriteFile(filepath.Join(dir, "squeue"), []byte("#!/bin/sh\n"), 0o700))
		t.Setenv("PATH", dir) // so that no real Slurm is called
		system, err := slurm.New(slurm.Config{Partition: "batch"})
		fixture.Must(t, err)
		return system, filepath.Join(dir, "scontrol.reason")
	}
	record := func(t *testing.T) string {
		system, reasonFile := open(t)
		fixture.Must(t, system.Drain(t.Context(), "ours"))
		reason, err := os.ReadFile(reasonFile)
		fixture.Must(t, err)
		return string(reason)
	}
	fixture.Each(t, "slurm.json", record, func(t *testing.T, reason string) {
		system, reasonFile := open(t)
		fixture.Must(t, os.WriteFile(reasonFile, []byte(reason), 0o600))
		survey, err := system.Survey(t.Context())
		fixture.Must(t, err)
		if survey.Agents["ours"] != agents.Offline || survey.Agents["theirs"] != agents.Held {
			t.Errorf("after a drain with the reason %q the nodes are %v, want ours offline and theirs held", reason, survey.Agents)
		}
	})
}
