//go:build proof

// This file tests the example kubernetes, whose nodes need a control plane that needs a quorum.

package cluster

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

var kubernetesPrograms = append([]string{"kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kubectl",
	"containerd", "ctr", "runc", "busybox", "jq", "openssl"}, etcdPrograms...)

// headMachines are the members of etcd and the control plane.
const headMachines = 4

func TestKubernetesSurvivesANewControlPlaneAndARollout(t *testing.T) {
	long(t, kubernetesPrograms, func(l *lab) {
		l.beginKubernetes()

		l.Log("Three pods bring up two nodes.")
		api := l.awaitHead("api")
		l.settle(headMachines)
		l.apply("web.yaml", "")
		l.apply("job.yaml", "a")
		l.awaitBegun("a", 1)
		await(l.T, "both servers run", func() error { return unless(read(l.T, path("web")) == "up\nup\n", "they do not") })
		nodes := l.nodes()
		require.Len(l, nodes, 2)

		// On a cloud, the boot of the new control plane leaves the nodes this time to notice.
		l.Log("The control plane is replaced. The nodes follow it, and their pods run on.")
		l.keepDown("kube-apiserver", func() {
			l.do("drain", "-force", api.slot) // a plain drain would wait for the pods
			l.awaitGone(api)
			for _, node := range nodes {
				l.awaitExit(node, "kubelet")
			}
		})
		api = l.awaitHead("api", api)
		l.awaitRestart(nodes...)
		l.finish("a")
		l.kubectl("wait", "job/a", "--for", "condition=Complete", "--timeout", patience.String())
		require.Equal(l, nodes, l.nodes())
		require.Equal(l, "up\nup\n", read(l.T, path("web")))

		l.Log("The nodes get a new image during a job.")
		l.apply("job.yaml", "b")
		busy := l.awaitBegun("b", 1)
		nodes = l.nodes()
		l.edit("ami-0e1f2a3b", "v2")
		l.do("reload")
		l.awaitCordon(busy)
		time.Sleep(aftermath)
		l.finish("b")
		l.awaitGone(nodes...)
		await(l.T, "Kubernetes lists only the new nodes", slowly(func() error {
			listed := l.kubectl("get", "nodes", "-o", "jsonpath={.items[*].metadata.labels.machine}")
			return unless(!slices.ContainsFunc(nodes, func(m machine) bool { return slices.Contains(strings.Fields(listed), m.id) }), "it lists %s", listed)
		}))
		for _, node := range l.nodes() {
			require.Equal(l, "v2\n", read(l.T, path("disk-"+node.id, "image")))
		}

		l.Log("A teardown waits for a job, and then for the budget of the last server.")
		l.apply("job.yaml", "c")
		busy = l.awaitBegun("c", 1)
		l.tearDown("Kubernetes", func() {
			l.awaitCordon(busy)
			l.finish("c")
			await(l.T, "one node is left, and the status names the budget", slowly(func() error {
				if billed := l.billed(); billed != headMachines+1 {
					return unless(false, "%d machines are billed", billed)
				}
				return l.statusHas("disruption budget")
			}))
			time.Sleep(aftermath)
			require.Equal(l, headMachines+1, l.billed())
			require.True(l, api.isBilled())
			l.Log(l.do("status"))
			l.kubectl("wait", "job/b", "job/c", "--for", "condition=Complete", "--timeout", patience.String())
			verify.AtLeast(l, "Kubernetes: fewest servers under a budget of one", fewestServers(read(l.T, path("web"))), 1)
			l.kubectl("delete", "poddisruptionbudget", "web")
		})
		l.judgeJobs("Kubernetes", 0, "a", "b", "c")
		web := read(l.T, path("web"))
		verify.Exactly(l, "Kubernetes: servers that ended without SIGTERM", strings.Count(web, "up")-strings.Count(web, "down"), 0)
	})
}

// beginKubernetes follows the comment of the example. A node has room for two pods.
func (l *lab) beginKubernetes() {
	l.Helper()
	l.intercept("kube-apiserver")
	l.intercept("kube-controller-manager", "--flex-volume-plugin-dir=/run/volume-plugins") // or it creates one in /usr
	l.intercept("kubelet", "--config-dir=/run/kubelet.d", "--node-labels=machine=$MACHINE", "--node-ip="+network+"$MACHINE")
	write(l.T, path("node.sh"), read(l.T, "testdata/kubernetes/node.sh"))
	write(l.T, path("web"), "")
	l.writeExample("kubernetes", "max: 10, perMachine: 16", "max: 2, perMachine: 2",
		"    needs: [api]\n", "    needs: [api]\n    userDataFile: node.sh\n", "interval: 3s", "interval: 5s")
	l.editFile("kubernetes-node/kubelet.json", `"maxPods": 16`, `"maxPods": 2`)
	l.runScript("prepare")
	l.do("check")
	l.startService()
}

// runScript runs the script of the example, which calls provisiond in the PATH.
func (l *lab) runScript(args ...string) string {
	l.Helper()
	cmd := exec.Command("sh", append([]string{"-c", `ln -sf "$PROVISIOND" bin/provisiond && exec ./kubernetes.sh "$@"`, "sh"}, args...)...)
	cmd.Dir = path()
	out, err := cmd.CombinedOutput()
	require.NoError(l, err, "kubernetes.sh %q: %s", args, out)
	return string(out)
}

func (l *lab) kubectl(args ...string) string {
	l.Helper()
	return l.runScript(append([]string{"kubectl"}, args...)...)
}

// apply creates the objects in a file of testdata/kubernetes.
func (l *lab) apply(file, job string) {
	l.Helper()
	write(l.T, path(file), strings.NewReplacer("TEST_DIR", path(), "JOB_NAME", job).Replace(read(l.T, "testdata/kubernetes/"+file)))
	l.kubectl("create", "--validate=false", "-f", file)
}

// nodes returns the billed machines that have started a kubelet.
func (l *lab) nodes() []machine {
	l.Helper()
	nodes, err := running("node-")
	require.NoError(l, err)
	return nodes
}

// awaitCordon waits until the drain of a node has begun.
func (l *lab) awaitCordon(node machine) {
	l.Helper()
	await(l.T, "the node on machine "+node.id+" is cordoned", slowly(func() error {
		cordoned := l.kubectl("get", "nodes", "-l", "machine="+node.id, "-o", "jsonpath={.items[*].spec.unschedulable}")
		return unless(cordoned == "true", "unschedulable is %q", cordoned)
	}))
}

// fewestServers returns the fewest pods that ran at once, after the first had started.
func fewestServers(events string) int {
	var running int
	var counts []int
	for event := range strings.FieldsSeq(events) {
		running += map[string]int{"up": 1, "down": -1}[event]
		counts = append(counts, running)
	}
	return slices.Min(counts)
}
