//go:build apiserver && unix

// This file kills and suspends real processes of the operator in the middle of their calls.

package kube_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/go-logr/logr"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/kube"
)

// marketVariable has the URL of the market in a process that is to be a replica.
const marketVariable = "KUBE_TEST_MARKET"

// TestReplicaProcess is the main function of a replica. It runs until it is killed.
func TestReplicaProcess(t *testing.T) {
	url := os.Getenv(marketVariable)
	if url == "" {
		t.Skip("only other tests start it")
	}
	ctrl.SetLogger(logr.Discard())
	mgr, err := ctrl.NewManager(ctrl.GetConfigOrDie(), managerOptions(t))
	require.NoError(t, err)
	config := kube.Config{Namespace: "ops", Name: "fleets", Lease: shortLease}
	config.Clusters.Backend = marketBackend(url)
	config.Clusters.Configure = func(_ string, c *provisioning.ControllerConfig) {
		c.SettleTime = marketSettleTime
		c.InventoryInterval = 2 * marketSettleTime
		if testing.Short() { // The default makes each interrupted create wait for a minute.
			c.Overlap = marketSettleTime
		}
	}
	_, err = setUp(mgr, config)
	require.NoError(t, err)
	require.NoError(t, mgr.Start(t.Context()))
}

// A trap signals the process that sends the next order of a kind for a cluster.
type trap struct {
	cluster   string
	verb      verb
	signal    syscall.Signal
	hasEffect bool // the order is filled nevertheless
	victim    chan int
}

// A suspension is the time for which a process was stopped.
type suspension struct {
	process  int
	from, to time.Time
}

type crashTest struct {
	*realSite
	market      *market
	url         string
	log         *os.File
	trap        atomic.Pointer[trap]
	replicas    map[int]*exec.Cmd
	suspensions []suspension
}

func newCrashTest(t *testing.T) *crashTest {
	c := &crashTest{realSite: newRealSite(t), replicas: make(map[int]*exec.Cmd)}
	c.market = &market{intercept: c.spring}
	server := httptest.NewServer(c.market)
	t.Cleanup(server.Close)
	c.url = server.URL

	var err error
	c.log, err = os.Create(filepath.Join(t.ArtifactDir(), "replicas.log"))
	require.NoError(t, err)
	t.Cleanup(func() {
		for process := range c.replicas {
			c.kill(process)
		}
		require.NoError(t, c.log.Close())
	})
	c.startReplica()
	c.startReplica()
	return c
}

func (c *crashTest) startReplica() {
	replica := exec.Command(os.Args[0], "-test.run=^TestReplicaProcess$", fmt.Sprint("-test.short=", testing.Short()))
	replica.Env = append(os.Environ(), marketVariable+"="+c.url, "KUBECONFIG="+c.plane.Kubeconfig)
	replica.Stdout = c.log
	replica.Stderr = c.log
	require.NoError(c.T, replica.Start())
	c.replicas[replica.Process.Pid] = replica
}

// kill also checks that the replica has not ended by itself.
func (c *crashTest) kill(process int) {
	replica := c.replicas[process]
	delete(c.replicas, process)
	require.NoError(c.T, replica.Process.Kill())
	require.ErrorContains(c.T, replica.Wait(), "killed")
}

func (c *crashTest) spring(o order) (hasEffect bool) {
	armed := c.trap.Load()
	isMatch := armed != nil && armed.cluster == o.Cluster && armed.verb == o.Verb
	if !isMatch || !c.trap.CompareAndSwap(armed, nil) {
		return true
	}
	if err := syscall.Kill(o.Sender, armed.signal); err != nil {
		c.Error(err)
	}
	armed.victim <- o.Sender
	return armed.hasEffect
}

func (c *crashTest) storeOwner() string {
	var head corev1.Secret
	require.NoError(c.T, c.client.Get(c.Context(), client.ObjectKey{Namespace: "ops", Name: "fleets-store"}, &head))
	var state struct{ Owner string }
	require.NoError(c.T, json.Unmarshal(head.Data["state"], &state))
	return state.Owner
}

// interrupt makes a change, and springs a trap on the leader while that carries it out. A suspended leader wakes once the other
// replica has taken over, and meanwhile has returned.
func (c *crashTest) interrupt(armed trap, change, meanwhile func()) {
	armed.victim = make(chan int, 1)
	c.trap.Store(&armed)
	change()
	var victim int
	select {
	case victim = <-armed.victim:
	case <-time.After(patience):
		require.Fail(c.T, "the trap has not sprung", "%+v", armed)
	}
	if armed.signal == syscall.SIGKILL {
		c.kill(victim)
		c.startReplica()
		meanwhile()
		return
	}

	suspendedAt := time.Now()
	owner := c.storeOwner()
	c.await(func() error {
		if c.storeOwner() == owner && time.Since(suspendedAt) < 5*shortLease { // The takeover may have come before the first look.
			return errors.New("no other replica has taken over")
		}
		return nil
	})
	meanwhile()
	c.suspensions = append(c.suspensions, suspension{victim, suspendedAt, time.Now()})
	require.NoError(c.T, syscall.Kill(victim, syscall.SIGCONT))
}

func (c *crashTest) delete(name string) {
	require.NoError(c.T, c.client.Delete(c.Context(), named(name)))
}

// checkBill returns nil if the market bills exactly the machines that the fleets ask for.
func (c *crashTest) checkBill() error {
	var want, got []string
	for _, f := range c.fleets() {
		for i := range f.Spec.Count {
			want = append(want, fmt.Sprintf("%s m-%d %s", f.Annotations[kube.RunAnnotation], i, f.Spec.Image))
		}
	}
	for _, r := range c.market.billed() {
		got = append(got, fmt.Sprintf("%s %s %s", r.Key.Run, r.Key.Node, r.Image))
	}
	slices.Sort(want)
	slices.Sort(got)
	if !slices.Equal(want, got) {
		return fmt.Errorf("the fleets ask for %q, but the market bills %q", want, got)
	}
	return nil
}

// isStraggler reports whether a process was suspended inside its backend, and sent the create when it woke. No lease can stop
// such a call, so its machine may double another until a list has found it.
func (c *crashTest) isStraggler(r rental) bool {
	return slices.ContainsFunc(c.suspensions, func(s suspension) bool {
		return s.process == r.Sender && r.BeganAt.Before(s.to) && r.rentedAt.After(s.to)
	})
}

func TestRealServer_KillsAndSuspensionsLeakNothing(t *testing.T) {
	t.Parallel()
	rounds := 100
	if testing.Short() {
		rounds = 6
	}
	c := newCrashTest(t)
	first := FleetSpec{Count: 3, Image: "v1"}
	name := func(round int) string { return fmt.Sprint("f", round) }
	for round := range rounds {
		if round%3 > 0 {
			c.create(name(round), first)
		}
	}
	c.confirm(name(1))
	c.awaitAllAvailable()

	random := rand.New(rand.NewPCG(1, 0))
	for round := range rounds {
		fleet := name(round)
		armed := trap{cluster: "team_" + fleet, verb: rent, signal: syscall.SIGKILL, hasEffect: random.IntN(3) > 0}
		if round%2 == 1 {
			armed.signal = syscall.SIGSTOP
		}
		meanwhile := func() {}
		if round%3 < 2 && random.IntN(3) == 0 {
			meanwhile = func() { c.delete(fleet) }
		}
		switch round % 3 {
		case 0:
			c.interrupt(armed, func() { c.create(fleet, first) }, meanwhile)
		case 1:
			armed.verb = []verb{rent, destroy}[random.IntN(2)]
			c.interrupt(armed, func() { c.patchSpec(fleet, `{"image": "v2"}`) }, meanwhile)
		case 2:
			armed.verb = destroy
			c.interrupt(armed, func() { c.delete(fleet) }, meanwhile)
		}
	}

	c.awaitAllAvailable()
	c.await(c.checkBill)
	for _, f := range c.fleets() {
		c.delete(f.Name)
	}
	c.awaitAllAvailable()
	require.Empty(t, c.fleets())
	require.NoError(t, c.checkBill())

	rentals := c.market.rentals()
	inTime := slices.DeleteFunc(slices.Clone(rentals), c.isStraggler)
	isRented := make(map[provisioning.ExternalKey]bool)
	for _, r := range inTime {
		require.False(t, isRented[r.Key], "%v was rented twice", r.Key)
		isRented[r.Key] = true
	}
	t.Logf("%d kills and %d suspensions; %d machines were rented, %d of them by calls that a suspension had interrupted",
		rounds-len(c.suspensions), len(c.suspensions), len(rentals), len(rentals)-len(inTime))
}
