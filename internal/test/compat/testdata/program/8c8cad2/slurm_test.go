// This file checks that a build knows the drains of the other one in Slurm. Otherwise it would
// take them for those of an administrator, and keep their machines.

package compat

import (
	"os"
	"testing"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/slurm"
)

// scontrol keeps the reason of the node "ours". An administrator has drained "theirs".
const scontrol = `#!/bin/sh
for word; do
	case $word in reason=*) echo "${word#reason=}" >reason; exit ;; esac
done
read -r reason <reason
for node in "ours $reason" "theirs a broken fan"; do
	echo "NodeName=${node%% *} CPUAlloc=0 CPUEfctv=1 State=IDLE+DRAIN Partitions=batch Reason=${node#* } [root@2026-01-02T03:04:05]"
done
`

func openSlurm(t *testing.T) *slurm.System {
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/scontrol", []byte(scontrol), 0o700))
	must(t, os.WriteFile(dir+"/squeue", []byte("#!/bin/sh\n"), 0o700))
	t.Setenv("PATH", dir) // so that no real Slurm is called
	system, err := slurm.New(slurm.Config{Partition: "batch"})
	must(t, err)
	return system
}

func TestWriteSlurm(t *testing.T) { must(t, openSlurm(t).Drain(t.Context(), "ours")) }

func TestReadSlurm(t *testing.T) {
	survey, err := openSlurm(t).Survey(t.Context())
	must(t, err)
	if survey.Agents["ours"] != agents.Offline || survey.Agents["theirs"] != agents.Held {
		t.Fatalf("after a drain with the reason %q the nodes are %v; want ours offline and theirs held", read(t, "reason"), survey.Agents)
	}
}
