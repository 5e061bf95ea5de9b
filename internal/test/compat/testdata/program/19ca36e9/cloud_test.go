// This file checks that a build understands the reasons that the other has given the nodes of a slurm.Cloud.
// They are all that a Cloud remembers.

package compat

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/slurm"
)

// cloudControl is scontrol. The file NODE has the state and the reason of a node. An update notes the new
// reason in NODE.reason, and the word for the state in NODE.state.
const cloudControl = `#!/bin/sh
case $* in
'show config')
	printf '%s = %s\n' SLURM_VERSION 24.05 ResumeProgram /bin/true SuspendProgram /bin/true SuspendTime 100 ResumeTimeout 1800 ;;
update*)
	nodes=${2#nodename=} IFS=,
	shift 2
	for word; do
		for node in $nodes; do echo "${word#*=}" >"$node.${word%%=*}"; done
	done ;;
*)
	for node in n0 n1 n2 n3; do
		read -r state reason <$node
		echo "NodeName=$node CPUAlloc=0 CPUEfctv=1 CPUTot=1 State=CLOUD+$state Partitions=batch${reason:+ Reason=$reason}"
	done ;;
esac
`

// openCloud takes the state and the reason of each node.
func openCloud(t *testing.T, nodes [4]string) *slurm.Cloud {
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/scontrol", []byte(cloudControl), 0o700))
	must(t, os.WriteFile(dir+"/squeue", []byte("#!/bin/sh\n"), 0o700))
	t.Setenv("PATH", dir) // so that no real Slurm is called
	for i, name := range []string{"n0", "n1", "n2", "n3"} {
		must(t, os.WriteFile(name, []byte(nodes[i]+"\n"), 0o600))
		must(t, os.RemoveAll(name+".state"))
	}
	cloud, err := slurm.NewCloud(slurm.CloudConfig{Prefix: "n", Count: len(nodes), Node: "CPUs=1", Patience: time.Nanosecond, Pause: 24 * time.Hour})
	must(t, err)
	return cloud
}

func settle(t *testing.T, cloud *slurm.Cloud, supply agents.Supply) agents.Survey {
	survey, err := cloud.Survey(t.Context())
	must(t, err)
	must(t, cloud.Settle(t.Context(), supply))
	return survey
}

const (
	byRoot  = " [root@2026-01-02T03:04:05]"
	bySlurm = " [slurm@2026-01-02T03:04:05]" // the user of the service, and that of Slurm's own reasons
)

// The writer drains n0, loses the machine of n1, which an administrator has closed, and finds no machine for n2.
func TestWriteCloud(t *testing.T) {
	cloud := openCloud(t, [4]string{"IDLE", "IDLE+DRAIN a broken fan" + byRoot, "IDLE+POWERING_UP", "IDLE"})
	supply := agents.Supply{Holders: map[string]agents.Fate{"n0": agents.Alive, "n1": agents.Lost, "n3": agents.Gone}, Shortage: "sold-out"}
	await(t, "the patience with n2 is over", func() bool {
		settle(t, cloud, supply)
		return readIfExists(t, "n2.reason") != ""
	})
	if err := cloud.Drain(t.Context(), "n0"); readIfExists(t, "n0.reason") == "" { // the node stays open here, so Drain has no success
		t.Fatal("n0 is not drained:", err)
	}
}

func TestReadCloud(t *testing.T) {
	reason := func(node string) string { return strings.TrimSpace(string(read(t, node+".reason"))) + bySlurm }
	nodes := [4]string{"IDLE+DRAIN " + reason("n0"), "DOWN " + reason("n1"), "DOWN+POWERED_DOWN " + reason("n2"), "DOWN+POWERED_DOWN " + reason("n3")}
	survey := settle(t, openCloud(t, nodes), agents.Supply{Holders: map[string]agents.Fate{"n0": agents.Alive, "n1": agents.Alive}})
	if survey.Agents["n0"] != agents.Offline || survey.Agents["n1"] != agents.Held {
		t.Errorf("the nodes %q are %v; want n0 offline and n1 held", nodes, survey.Agents)
	}
	if paused, gone := readIfExists(t, "n2.state"), readIfExists(t, "n3.state"); paused != "" || gone != "idle\n" {
		t.Errorf("of the nodes %q, n2 is set to %q and n3 to %q; want n2 to stay closed for its pause, and n3 to be opened", nodes, paused, gone)
	}
}
