// This file sets up clusters with Slurm's power saving from the text of the manual, and submits the jobs of
// everyday users to them.

package jobsystems

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/agentstest"
	"github.com/swactor/provisioning/agents/slurm"
)

// fromManual returns the block of docs/slurm.md that follows a comment.
func fromManual(t *testing.T, comment string) string {
	found := regexp.MustCompile("(?s)( *)<!-- " + comment + " -->\n *```\\w*\n(.*?) *```").FindStringSubmatch(string(must(os.ReadFile("../../../../docs/slurm.md"))))
	require.NotNil(t, found, comment)
	return regexp.MustCompile("(?m)^"+found[1]).ReplaceAllString(found[2], "")
}

// resolveNames runs the manual's command for the hosts file of slurmctld, on a file of the test's own.
func resolveNames(t *testing.T, ranges ...string) {
	write(t, "hosts", "127.0.0.1 localhost\n")
	run(t, "mount", "--bind", path("hosts"), "/etc/hosts")
	run(t, "sh", "-c", strings.Replace(fromManual(t, "hosts"), "cpu[0-49]", strings.Join(ranges, ","), 1))
}

// cloudGroup has the nodes ID0 and up. They are in the partition ID.
func cloudGroup(id string, count int, node string) group {
	return group{ID: provisioning.NodeGroupID(id), Cloud: &slurm.CloudConfig{Prefix: id, Count: count, Node: node, Patience: 4 * time.Second, Pause: 30 * time.Second}}
}

func (g group) nodes() string {
	return strings.TrimPrefix(strings.Fields(must(slurm.NewCloud(*g.Cloud)).Line())[0], "NodeName=")
}

// oneJob is a node that runs one job at a time.
const oneJob = "CPUs=1 RealMemory=4000"

// startCloud uses the lines of the manual with other nodes. The partition of the first group is the default.
func startCloud(t *testing.T, groups []group, more ...string) *slurmServer {
	run(t, "mknod", path("gpu0"), "c", "1", "3")
	lines := []string{regexp.MustCompile(`(?m)^(NodeName|PartitionName)=.*\n`).ReplaceAllString(fromManual(t, "slurm.conf: power saving"), "")}
	var ranges []string
	gres := ""
	for i, g := range groups {
		lines = append(lines, must(slurm.NewCloud(*g.Cloud)).Line(), fmt.Sprintf("PartitionName=%s Nodes=%s Default=%s", g.ID, g.nodes(), []string{"YES", "NO"}[min(i, 1)]))
		if ranges = append(ranges, g.nodes()); strings.Contains(g.Cloud.Node, "gpu") {
			gres += fmt.Sprintf("NodeName=%s Name=gpu File=%s\n", g.nodes(), path("gpu0"))
		}
	}
	if gres != "" {
		write(t, "gres.conf", gres)
		lines = append(lines, "GresTypes=gpu")
	}
	srv := startSlurmWith(t, append(lines, more...)...)
	resolveNames(t, ranges...)
	return srv
}

func show(t *testing.T, node string) string {
	return run(t, "scontrol", "--oneliner", "show", "node", node)
}

var statePattern = regexp.MustCompile(` State=(\S+)`)

func stateOf(t *testing.T, node string) string {
	return statePattern.FindStringSubmatch(show(t, node))[1]
}

func awaitSpare(t *testing.T, node string) {
	await(t, node+" is powered down and open", func() bool { return stateOf(t, node) == "IDLE+CLOUD+POWERED_DOWN" })
}

// long skips a test in the short form.
func long(t *testing.T) {
	if testing.Short() {
		t.Skip("only in the full form")
	}
}

// The cluster has the very lines of the manual, and its prolog.
func TestCloudOfTheManual(t *testing.T) {
	isolated(t, func(t *testing.T) {
		conf := fromManual(t, "slurm.conf: power saving")
		g := group{ID: "batch", IdleTime: 15 * time.Second, Cloud: &slurm.CloudConfig{Prefix: "cpu", Count: 50, Node: "CPUs=8 RealMemory=31000"}}
		assert.Contains(t, strings.Replace(conf, ",enable_configless", "", 1), slurm.PowerSaving)
		assert.Contains(t, conf, must(slurm.NewCloud(*g.Cloud)).Line())
		run(t, "mount", "-t", "tmpfs", "-o", "mode=755", "none", "/etc/slurm")
		require.NoError(t, os.WriteFile("/etc/slurm/hosts-prolog", []byte(fromManual(t, "prolog")), 0o755))
		srv := startSlurmWith(t, conf, fromManual(t, "slurm.conf: prolog"))
		require.NoError(t, os.Symlink(path("slurm.conf"), "/etc/slurm/slurm.conf"))
		resolveNames(t, "cpu[0-49]")

		srv.sbatch("twenty", "job twenty", "--array=1-20")
		svc := startService(t, g)
		awaitStarts(t, "twenty", 20)
		assert.Equal(t, 3, svc.rented())
		finish(t, "twenty")
		await(t, "the queue is empty", func() bool { return run(t, "squeue", "--noheader") == "" })

		// Each of four nodes finds each other by its name, and srun on the server reaches them too.
		write(t, "look-up", "#!/bin/sh\ngetent hosts $(scontrol show hostnames) >>"+path("addresses")+"\n")
		srv.sbatch("wide", "srun "+path("look-up")+" && job wide", "--nodes=4") // idle nodes would go, and lose their addresses
		awaitBegin(t, "wide")
		addresses := slices.Sorted(strings.Lines(read(t, "addresses")))
		assert.Len(t, addresses, 16)
		assert.Len(t, slices.Compact(slices.Clone(addresses)), 4)
		var names []string
		for _, line := range slices.Compact(addresses) {
			words := strings.Fields(line)
			names = append(names, words[1])
			assert.Contains(t, show(t, words[1]), " NodeAddr="+words[0]+" ")
		}
		finish(t, "wide")
		// Without the list, Slurm would power other nodes up while these still complete their job.
		assert.ElementsMatch(t, names, strings.Fields(run(t, "srun", "--quiet", "--nodes=4", "--nodelist="+strings.Join(names, ","), "--chdir=/", "hostname")))
		awaitZero(t, srv, svc)
		assert.Equal(t, map[string]bool{"twenty": true, "wide": true, "hostname": true}, srv.results())
	})
}

func TestDynamicNodesOfTheManual(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		srv := startSlurmWith(t, fromManual(t, "slurm.conf: dynamic nodes"))
		srv.sbatch("twenty", "job twenty", "--array=1-20")
		svc := startService(t, group{ID: "batch", Agent: slurmd("rented", 8), Slurm: &slurm.Config{Partition: "batch", CPUs: 8}})
		awaitStarts(t, "twenty", 20)
		assert.Equal(t, 3, svc.rented())
	})
}

// No machine is rented, so Slurm has to ask for all of them before it has seen one. Each case has its own range and
// partition, for which $P stands.
func TestCloudAsksForWhatEachJobNeeds(t *testing.T) {
	isolated(t, func(t *testing.T) {
		type job struct {
			options  string
			machines int
		}
		cases := []job{
			{"-n8 --mem-per-cpu=4000M", 2}, {"--gpus=2", 2}, {"-n8 --threads-per-core=1", 2}, {"-c2 --array=1-10", 3},
			{"-N4", 4}, {"--gpus=4", 4}, {"-n16 --mem-per-cpu=4000M", 4}, {"--constraint=rented", 1},
			{"--array=1-400%2", 1}, {"--exclusive --licenses=solver --array=1-9", 2}, {"--exclusive --dependency=singleton", 1},
			{"--gres=gpu:1 --array=1-5", 5}, {"--mem=12G --array=1-2", 2}, {"-N2 -n2 -c5 --array=1-3", 6}, {"-n1 : -n1 -p$P", 2},
			{"-pdebug", 1}, {"-pmixed -wown -c8 --array=1-4", 0}, {"-pmixed2 --array=1-16", 0},
			{"--job-name=beside-a-reservation", 1}, {"--job-name=before-a-maintenance --time=1-0 -c8 --array=1-3", 0},
			{"-p$P,other", 1}, {"--hold", 0},
		}
		var groups []group
		partitionOf := func(word string) group {
			return groups[slices.IndexFunc(cases, func(c job) bool { return strings.Contains(c.options, word) })]
		}
		for i := range cases {
			groups = append(groups, cloudGroup(fmt.Sprintf("case%c", 'a'+i), 8, "CPUs=8 Sockets=1 CoresPerSocket=4 ThreadsPerCore=2 RealMemory=31000 Gres=gpu:1 Feature=rented Weight=2"))
			if strings.Contains(cases[i].options, "mem") {
				groups[i].Cloud.Node = strings.Replace(groups[i].Cloud.Node, "31000", "16000", 1)
			}
		}
		startCloud(t, groups, "Licenses=solver:2",
			"NodeName=own NodeAddr=10.77.1.200 CPUs=16 RealMemory=64000", "NodeName=own2 NodeAddr=10.77.1.201 CPUs=16 RealMemory=64000",
			"PartitionName=debug Nodes="+partitionOf("-pdebug").nodes(), "PartitionName=other Nodes="+partitionOf("other").nodes(),
			"PartitionName=mixed Nodes=own,"+partitionOf("-pmixed ").nodes(), "PartitionName=mixed2 Nodes=own2,"+partitionOf("-pmixed2").nodes())
		startAgent(t, 200, "own", nil, "slurmd", "-D")
		startAgent(t, 201, "own2", nil, "slurmd", "-D")
		await(t, "the fixed nodes are up", func() bool { return stateOf(t, "own") == "IDLE" && stateOf(t, "own2") == "IDLE" })
		run(t, "scontrol", "create", "reservation", "reservationname=theirs", "starttime=now", "duration=60", "users=nobody",
			"nodes="+string(partitionOf("reservation").ID)+"0")
		run(t, "scontrol", "create", "reservation", "reservationname=upgrade", "starttime=now+2hour", "duration=480", "flags=MAINT", "users=nobody",
			"nodes="+partitionOf("maintenance").nodes())

		for _, never := range []string{"--mem=500G", "-N1 -n16", "--gres=gpu:2"} {
			out, err := exec.Command("sbatch", append(strings.Fields(never), "--wrap", "true")...).CombinedOutput()
			assert.Error(t, err, never)
			assert.Contains(t, string(out), "Batch job submission failed", never)
		}
		var clouds []*slurm.Cloud
		for i, c := range cases {
			partition := string(groups[i].ID)
			clouds = append(clouds, must(slurm.NewCloud(*groups[i].Cloud)))
			for range 1 + 4*strings.Count(c.options, "singleton") {
				run(t, slices.Concat([]string{"sbatch", "--job-name", partition, "--chdir", path(), "--output=/dev/null", "-p", partition},
					strings.Fields(strings.ReplaceAll(c.options, "$P", partition)), []string{"--wrap", "sleep 600"})...)
			}
		}
		wanted := func(i int) []string { return must(clouds[i].Survey(t.Context())).Wanted }
		for i, c := range cases {
			await(t, fmt.Sprint(c.options, " has its ", c.machines, " nodes"), func() bool { return len(wanted(i)) >= c.machines })
		}
		time.Sleep(5 * time.Second) // several runs of both schedulers
		for i, c := range cases {
			assert.Len(t, wanted(i), c.machines, c.options)
		}
	})
}

func TestCloudRunsUnevenJobsInOneBoot(t *testing.T) {
	isolated(t, func(t *testing.T) {
		g := cloudGroup("gpu", 8, "CPUs=8 RealMemory=16000 Gres=gpu:1")
		srv := startCloud(t, []group{g})
		srv.sbatch("memory", "job memory", "--ntasks=8", "--mem-per-cpu=4000M")
		srv.sbatch("gpus", "job gpus", "--gres=gpu:1", "--array=1-3")
		srv.sbatch("parts", "job parts", "--ntasks=1", "--exclusive", "--mem=0", ":", "--ntasks=1", "--exclusive", "--mem=0")
		svc := startService(t, g)
		awaitBegin(t, "memory", "parts")
		awaitStarts(t, "gpus", 3)
		finish(t, "memory", "parts", "gpus")
		awaitZero(t, srv, svc)
		assert.Equal(t, 7, svc.rented())
		assert.NoError(t, must(slurm.NewCloud(*g.Cloud)).Check(t.Context()), "once the nodes have had machines")
	})
}

func TestCloudFollowsTheRules(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 3, oneJob)
		check(t, startCloud(t, []group{g}), agentstest.Subject{System: must(slurm.NewCloud(*g.Cloud))}, "slurmd", "-D", "-b")
	})
}

func TestCloudKeepsWarmNodesThatAreNoSupplyForAnother(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 4, oneJob)
		g.Warm = 1
		srv := startCloud(t, []group{g})
		svc := startService(t, g)
		await(t, "a node is warm", func() bool { return stateOf(t, "cpu0") == "IDLE+CLOUD" })
		run(t, "scontrol", "create", "reservation", "reservationname=theirs", "starttime=now", "duration=60", "nodes=cpu0", "users=nobody")
		srv.submit("plain")
		awaitBegin(t, "plain")
		run(t, "scontrol", "delete", "reservationname=theirs")
		srv.submit("quick")
		awaitBegin(t, "quick")
		assert.Equal(t, "cpu0", placesOf(t, "quick")[0].agent)
		await(t, "another node is warm", func() bool { return len(srv.registered()) == 3 })
		finish(t, "plain", "quick")
		await(t, "one is left", func() bool { return len(svc.machines()) == 1 && len(srv.registered()) == 1 })
		assert.Equal(t, 3, svc.rented())
	})
}

func TestCloudChecksTheConfiguration(t *testing.T) {
	isolated(t, func(t *testing.T) {
		g := cloudGroup("gpu", 4, "CPUs=8 RealMemory=16000 Gres=gpu:1 Feature=b,a")
		srv := startCloud(t, []group{g}, "NodeName=astray0 State=CLOUD")
		check := func(prefix string, count int, node string) error {
			return must(slurm.NewCloud(slurm.CloudConfig{Prefix: prefix, Count: count, Node: node})).Check(t.Context())
		}
		assert.NoError(t, check("gpu", 4, g.Cloud.Node))
		assert.ErrorContains(t, check("gpu", 5, g.Cloud.Node), "no node gpu4")
		assert.ErrorContains(t, check("gpu", 3, g.Cloud.Node), "only gpu[0-2] would get machines")
		assert.ErrorContains(t, check("gpu", 4, "RealMemory=31000"), "has RealMemory=16000, must have 31000")
		assert.ErrorContains(t, check("astray", 1, "CPUs=1"), "in no partition")

		// The lines of the error mend a cluster without power saving.
		expand(t, "slurm.conf", path("slurm.conf"))
		write(t, "slurm.conf", read(t, "slurm.conf")+"SelectType=select/cons_tres\nNodeName=own NodeAddr=10.77.1.200\nPartitionName=all Nodes=ALL\n")
		require.NoError(t, os.Remove(path("gres.conf")))
		srv.restart()
		err := check("cpu", 9, "CPUs=2")
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		assert.ErrorContains(t, err, "ResumeProgram is")
		_, lines, _ := strings.Cut(err.Error(), "slurmctld:\n")
		write(t, "slurm.conf", read(t, "slurm.conf")+lines+"\n")
		srv.restart()
		assert.NoError(t, check("cpu", 9, "CPUs=2"))
	})
}

// The job spans both nodes, so Slurm reports them as a range with leading zeros.
func TestCloudServesTheNamesOfAnExistingCluster(t *testing.T) {
	isolated(t, func(t *testing.T) {
		const prefix = "compute-dy-c5n-18xlarge-spot-"
		g := cloudGroup("cpu", 2, oneJob)
		g.Cloud.Prefix, g.Cloud.FirstNumber, g.Cloud.Digits = prefix, 1, 3
		srv := startCloud(t, []group{g})
		svc := startService(t, g)
		srv.sbatch("work", "job work", "--nodes=2")
		awaitBegin(t, "work")
		require.Equal(t, []string{prefix + "001", prefix + "002"}, srv.registered())

		// A DHCP client renames the hosts. From Slurm 23.11 on, a reconfigure starts slurmd anew, which has to find its node.
		for pid := range strings.FieldsSeq(run(t, "pgrep", "-x", "slurmd(-wlm)?")) {
			run(t, "nsenter", "--uts", "--target", pid, "hostname", "instance-"+pid)
		}
		run(t, "scontrol", "reconfigure")
		finish(t, "work")
		awaitZero(t, srv, svc)
		require.Equal(t, map[string]bool{"work": true}, srv.results())
		require.NotContains(t, svc.log(), "the agent has exited")
	})
}
