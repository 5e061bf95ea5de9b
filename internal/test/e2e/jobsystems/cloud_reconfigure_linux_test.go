package jobsystems

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/agents/slurm"
)

// Slurm may take the second registration of a new node for a reboot; see "New nodes" in the comment of package slurm.
// That usually depends on rounding, so this test delays the registrations instead. The idle node shows that the delay
// was long enough.
func TestCloudKeepsAWideJobWhoseNewNodesRegisterAgain(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		const delay = 10 * time.Second
		g := cloudGroup("cpu", 3, oneJob)
		g.Warm = 3
		srv := startCloud(t, []group{g}, "SlurmdTimeout=0") // no ping comes in between
		cloud := must(slurm.NewCloud(*g.Cloud))
		require.NoError(t, cloud.Check(t.Context()))
		assert.Empty(t, cloud.Warnings())

		startService(t, g)
		await(t, "all nodes are up", func() bool { return len(srv.registered()) == 3 })
		time.Sleep(2 * delay)
		srv.sbatch("work", "job work", "--nodelist=cpu[0-1]", "--no-requeue")
		awaitBegin(t, "work")
		time.Sleep(2 * time.Second) // slurmctld collects the answers of the nodes

		run(t, "pkill", "-STOP", "-x", "slurmctld(-wlm)?")
		run(t, "pkill", "-HUP", "-x", "slurmd(-wlm)?")
		time.Sleep(delay)
		run(t, "pkill", "-CONT", "-x", "slurmctld(-wlm)?")
		await(t, "Slurm has closed the idle node", func() bool {
			return strings.Contains(read(t, "slurmctld.log"), "Node cpu2 unexpectedly rebooted")
		})

		finish(t, "work")
		awaitEnd(t, srv, "work")
		assert.Equal(t, map[string]bool{"work": true}, srv.results())
	})
}
