//go:build apiserver

// These tests use etcd, the control plane of Kubernetes, haproxy and kwok. They need root; make e2e ONLY=kubernetes runs them.

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// The cluster runs webPods pods, whose budget lets one go at a time.
const webPods = 2

// An upgrade takes two minutes for each server, so the short form deletes the cluster after the first.
func TestAClusterIsUpgradedWhileItServes(t *testing.T) {
	isolated(t, patience, func(s *site) {
		const workers = 2
		s.create(older, workers)
		s.deploy()
		oldServers, oldMachines := s.servers(), slices.Collect(maps.Values(s.machines("control-plane")))
		endWrites, endWatch := s.keepWriting(), s.watchBudget()
		endSkew := s.repeat(func() {
			if slices.Contains(slices.Collect(maps.Values(s.nodesOrNil())), "v"+newer) {
				assert.False(s, slices.ContainsFunc(oldServers, func(host string) bool { return listens(host + ":6443") }),
					"a kubelet is newer than an API server")
			}
		})

		s.put(newer, workers)
		if testing.Short() {
			s.await("a server has been replaced", func() bool { return slices.ContainsFunc(oldMachines, isGone) })
		} else {
			s.awaitReady()
		}
		endSkew()
		endWatch()
		// etcd drops a write that arrives in the moment in which it changes its leader. An upgrade has one such moment.
		written, failures := endWrites()
		require.LessOrEqual(s, len(failures), 1, "%v", failures)
		for _, err := range failures {
			require.ErrorContains(s, err, "etcdserver: request timed out")
		}
		s.requireWrites(written)

		versions := s.onServer(`for host in $(control_planes | cut -d' ' -f2); do curl -ks "https://$host:6443/version" || true; done`)
		require.Contains(s, versions, `"gitVersion": "v`+newer)
		if !testing.Short() {
			require.NotContains(s, versions, older)
			s.awaitEtcd()
			s.awaitNodes(workers, newer)
		}
		s.delete()
	})
}

func TestAClusterIsResizedAndLosesAServer(t *testing.T) {
	isolated(t, time.Minute, func(s *site) {
		s.create(newer, 1)
		s.deploy()
		endWrites, endWatch := s.keepWriting(), s.watchBudget()
		first := slices.Collect(maps.Keys(s.machines("pool")))[0]

		s.put(newer, 2)
		s.awaitReady()
		s.awaitNodes(2, newer)
		s.requireTokensExpire()

		s.Log("The worker that has the pods is removed. A budget holds it.")
		s.setBudget(webPods)
		s.ask("DELETE", "/nodes/"+first, "")
		isHeld := func() bool { return strings.Contains(s.summary().Condition.Message, "disruption budget") }
		s.await("the condition names the budget", isHeld)
		if !testing.Short() { // a deletion soon after a restart waits out the calls of the last process
			s.stopService()
			s.startService()
			s.await("the condition names the budget again", isHeld)
		}
		require.Contains(s, s.machines("pool"), first)
		s.setBudget(webPods - 1)
		s.awaitReady()
		require.NotContains(s, s.machines("pool"), first)
		require.EqualValues(s, 1, s.summary().Pools["pool"])
		written, failures := endWrites()
		require.Empty(s, failures)

		s.Log("A machine of the control plane is lost with its disk.")
		lost := slices.Sorted(maps.Keys(s.machines("control-plane")))[0]
		dir := s.machines("control-plane")[lost]
		require.NoError(s, os.Rename(dir, s.dir+"/lost"))
		require.NoError(s, os.Remove(s.dir+"/lost/boot"))
		s.await("it has a successor", func() bool { return len(s.machines("control-plane")) == 3 })
		s.awaitReady()
		s.awaitEtcd()
		s.requireWrites(written)
		s.awaitNodes(1, newer)
		endWatch()
		s.delete()
	})
}

func TestAWorkerThatIsNotReadyIsReplaced(t *testing.T) {
	if testing.Short() {
		t.Skip("only the full form runs this test")
	}
	isolated(t, time.Minute, func(s *site) {
		s.create(newer, 2)
		s.deploy()
		sick := slices.Sorted(maps.Keys(s.machines("pool")))[0]

		// Its machine goes on reporting, so only the Node shows the fault.
		require.NoError(s, exec.Command("pkill", "-STOP", "-f", "^kwok .* "+sick+" ").Run())
		s.await("the worker is gone", func() bool { return s.machines("pool")[sick] == "" })
		s.awaitReady()
		s.awaitNodes(2, newer)
		s.awaitPods()

		s.Log("A lower count drains a worker too.")
		endWrites, endWatch := s.keepWriting(), s.watchBudget()
		s.put(newer, 1)
		s.awaitReady()
		s.awaitNodes(1, newer)
		endWatch()
		_, failures := endWrites()
		require.Empty(s, failures)
		s.delete()
	})
}

func isGone(dir string) bool {
	_, err := os.Stat(dir)
	return errors.Is(err, fs.ErrNotExist)
}

// deploy starts the pods with their budget, and a DaemonSet, for which no drain may wait.
func (s *site) deploy() {
	template := func(app string) (*metav1.LabelSelector, corev1.PodTemplateSpec) {
		labels := map[string]string{"app": app}
		return &metav1.LabelSelector{MatchLabels: labels},
			corev1.PodTemplateSpec{Labels: labels, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: app, Image: app}}}}
	}
	selector, pod := template("agent")
	_, err := s.kube.AppsV1().DaemonSets("default").Create(s.Context(),
		&appsv1.DaemonSet{Name: "agent", Spec: appsv1.DaemonSetSpec{Selector: selector, Template: pod}}, metav1.CreateOptions{})
	require.NoError(s, err)
	selector, pod = template("web")
	_, err = s.kube.AppsV1().Deployments("default").Create(s.Context(),
		&appsv1.Deployment{Name: "web", Spec: appsv1.DeploymentSpec{Replicas: new(int32(webPods)), Selector: selector, Template: pod}}, metav1.CreateOptions{})
	require.NoError(s, err)
	budget := policyv1.PodDisruptionBudgetSpec{Selector: selector, MinAvailable: new(intstr.FromInt(webPods - 1))}
	_, err = s.kube.PolicyV1().PodDisruptionBudgets("default").Create(s.Context(), &policyv1.PodDisruptionBudget{Name: "web", Spec: budget}, metav1.CreateOptions{})
	require.NoError(s, err)
	s.awaitPods()
}

func (s *site) setBudget(minAvailable int) {
	patch := fmt.Appendf(nil, `{"spec": {"minAvailable": %d}}`, minAvailable)
	_, err := s.kube.PolicyV1().PodDisruptionBudgets("default").Patch(s.Context(), "web", types.MergePatchType, patch, metav1.PatchOptions{})
	require.NoError(s, err)
}

// servingPods counts the pods that are ready on a machine that exists.
func (s *site) servingPods() (serving int, err error) {
	machines := s.machines("pool")
	list, err := s.kube.CoreV1().Pods("default").List(s.Context(), metav1.ListOptions{LabelSelector: "app=web"})
	if err != nil {
		return 0, err
	}
	maps.Copy(machines, s.machines("pool")) // one may have come or gone during the request
	for _, pod := range list.Items {
		isReady := slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
		})
		if isReady && pod.DeletionTimestamp == nil && machines[pod.Spec.NodeName] != "" {
			serving++
		}
	}
	return serving, nil
}

func (s *site) awaitPods() {
	s.Helper()
	s.await("all pods serve", func() bool {
		serving, err := s.servingPods()
		return err == nil && serving == webPods
	})
}

// repeat calls f four times a second, until end is called.
func (s *site) repeat(f func()) (end func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
			f()
		}
	})
	end = func() {
		cancel()
		running.Wait()
	}
	s.Cleanup(end)
	return end
}

// watchBudget sees each breach, because a new pod takes two seconds to get ready.
func (s *site) watchBudget() (end func()) {
	var breach string
	endLooks := s.repeat(func() {
		if serving, err := s.servingPods(); err == nil && serving < webPods-1 && breach == "" { // a read may fail when a server is lost
			breach = fmt.Sprintf("only %d pods served at %s", serving, time.Now().Format(time.TimeOnly))
		}
	})
	return func() {
		s.Helper()
		endLooks()
		require.Empty(s, breach, "the disruption budget was broken")
		s.awaitPods()
	}
}

// keepWriting writes through the endpoint as any program with client-go does, and repeats no write that has failed.
func (s *site) keepWriting() (end func() (written []string, failures []error)) {
	var written []string
	var failures []error
	endWrites := s.repeat(func() {
		name := fmt.Sprint("write-", len(written)+len(failures))
		if _, err := s.kube.CoreV1().ConfigMaps("default").Create(s.Context(), &corev1.ConfigMap{Name: name}, metav1.CreateOptions{}); err != nil {
			failures = append(failures, fmt.Errorf("at %s: %w", time.Now().Format(time.TimeOnly), err))
		} else {
			written = append(written, name)
		}
	})
	return func() ([]string, []error) {
		endWrites()
		s.Logf("%d writes have succeeded, and %d have failed", len(written), len(failures))
		require.NotEmpty(s, written)
		return written, failures
	}
}

func (s *site) requireWrites(written []string) {
	s.Helper()
	list, err := s.kube.CoreV1().ConfigMaps("default").List(s.Context(), metav1.ListOptions{})
	require.NoError(s, err)
	var stored []string
	for _, item := range list.Items {
		stored = append(stored, item.Name)
	}
	require.Subset(s, stored, written)
}

// requireTokensExpire also checks that a worker cannot get another token once it has joined.
func (s *site) requireTokensExpire() {
	s.Helper()
	list, err := s.kube.CoreV1().Secrets("kube-system").List(s.Context(), metav1.ListOptions{FieldSelector: "type=" + string(corev1.SecretTypeBootstrapToken)})
	require.NoError(s, err)
	require.NotEmpty(s, list.Items)
	for _, token := range list.Items {
		expiry, err := time.Parse(time.RFC3339, string(token.Data["expiration"]))
		require.NoError(s, err)
		require.WithinRange(s, expiry, token.CreationTimestamp.Time, token.CreationTimestamp.Add(16*time.Minute))
	}
	for _, dir := range s.machines("pool") {
		status := s.onMachine(dir, `curl -s -o /dev/null -w '%{http_code}' -X POST --cacert ../ca -H @../header https://127.0.0.1:8443/home/join/acme`)
		require.Equal(s, "403", status, "a worker that has joined must get no further token")
	}
}

// nodesOrNil returns the version of each Node by its name.
func (s *site) nodesOrNil() map[string]string {
	list, err := s.kube.CoreV1().Nodes().List(s.Context(), metav1.ListOptions{})
	if err != nil {
		return nil
	}
	versions := make(map[string]string)
	for _, n := range list.Items {
		versions[n.Name] = n.Status.NodeInfo.KubeletVersion
	}
	return versions
}

func (s *site) awaitNodes(count int, version string) {
	s.Helper()
	s.await("the Nodes are those of the machines", func() bool {
		wanted := s.machines("pool")
		for name := range wanted {
			wanted[name] = "v" + version
		}
		return len(wanted) == count && maps.Equal(wanted, s.nodesOrNil())
	})
}

// servers returns the addresses of the control plane, as one of its machines lists them.
func (s *site) servers() []string {
	s.Helper()
	return strings.Fields(s.onServer("control_planes | cut -d' ' -f2"))
}

func (s *site) onServer(line string) string {
	s.Helper()
	return s.onMachine(slices.Sorted(maps.Values(s.machines("control-plane")))[0], line)
}

func (s *site) awaitEtcd() {
	s.Helper()
	s.await("the voters of etcd are the three machines, and it has no other member", func() bool {
		servers := s.servers()
		listed := s.onServer("etcd_members " + strings.Join(servers, ","))
		lacks := func(host string) bool { return !strings.Contains(listed, " "+host+" false") }
		return len(servers) == 3 && strings.Count(listed, "\n") == 2 && !slices.ContainsFunc(servers, lacks)
	})
}
