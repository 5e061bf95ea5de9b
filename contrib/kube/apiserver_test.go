//go:build apiserver && unix

// This file has a real control plane for the operator of the tests, and the tests that run that operator in this process.

package kube_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-logr/logr"
	"github.com/stretchr/testify/require"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/contrib/kube/kubetest"
	"github.com/swactor/provisioning/contrib/kube/kubetest/controlplane"
	"github.com/swactor/provisioning/fakebackend"
)

const (
	// shortLease makes takeovers quick. A busy computer may lose it unasked, which no test may mind.
	shortLease = 3 * time.Second

	// patience only keeps a test that has failed from waiting for ever.
	patience = 10 * time.Minute
)

const crd = `{
  "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "fleets.example.com"},
  "spec": {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Fleet", "plural": "fleets"}, "versions": [{
    "name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
    "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}
  }]}
}`

// A realSite is a control plane that has the kind Fleet, and the namespaces "ops" and "team".
type realSite struct {
	*testing.T
	plane  *controlplane.ControlPlane
	client client.Client
}

func newRealSite(t *testing.T) *realSite {
	ctrl.SetLogger(logr.Discard())
	plane, err := controlplane.Start(t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, plane.Stop()) })

	s := &realSite{T: t, plane: plane}
	s.run("echo '" + crd + "' | kubectl create -f - && kubectl create namespace ops && kubectl create namespace team")
	s.run("kubectl wait crd/fleets.example.com --for=condition=Established --timeout=10m")
	s.client, err = client.New(plane.Config, client.Options{Scheme: newScheme(t)})
	require.NoError(t, err)
	return s
}

func (s *realSite) run(command string) {
	s.Helper()
	_, err := s.plane.Run(s.Context(), command)
	require.NoError(s.T, err)
}

// await waits until check returns nil.
func (s *realSite) await(check func() error) {
	s.Helper()
	deadline := time.Now().Add(patience)
	for err := check(); err != nil; err = check() {
		require.True(s.T, time.Now().Before(deadline), err)
		time.Sleep(100 * time.Millisecond)
	}
}

func (s *realSite) create(name string, spec FleetSpec) {
	f := named(name)
	f.Spec = spec
	require.NoError(s.T, s.client.Create(s.Context(), f))
}

func (s *realSite) patchSpec(name, spec string) {
	require.NoError(s.T, s.client.Patch(s.Context(), named(name), client.RawPatch(types.MergePatchType, []byte(`{"spec":`+spec+`}`))))
}

func (s *realSite) fleets() []Fleet {
	var all FleetList
	require.NoError(s.T, s.client.List(s.Context(), &all))
	return all.Items
}

// checkReason returns the message of a fleet if its latest generation has the reason.
func checkReason(f *Fleet, reason condition.Reason) (message string, err error) {
	ready := meta.FindStatusCondition(f.Status.Conditions, kube.ConditionReady)
	if ready == nil || ready.Reason != string(reason) || ready.ObservedGeneration != f.Generation {
		return "", fmt.Errorf("the generation %d of %s is not %s: %v", f.Generation, f.Name, reason, ready)
	}
	return ready.Message, nil
}

func (s *realSite) awaitReason(name string, reason condition.Reason) (message string) {
	s.Helper()
	s.await(func() (err error) {
		f := named(name)
		require.NoError(s.T, s.client.Get(s.Context(), client.ObjectKeyFromObject(f), f))
		message, err = checkReason(f, reason)
		return err
	})
	return message
}

func (s *realSite) awaitAllAvailable() {
	s.Helper()
	s.await(func() error {
		for _, f := range s.fleets() {
			if _, err := checkReason(&f, condition.Available); err != nil {
				return err
			}
		}
		return nil
	})
}

// confirm runs the last command in the condition of a fleet that waits for a new store.
func (s *realSite) confirm(name string) {
	commands := kubetest.Commands(s.awaitReason(name, kube.NewStore))
	s.run(commands[len(commands)-1])
}

func managerOptions(t testing.TB) ctrl.Options {
	options := ctrl.Options{Scheme: newScheme(t)}
	options.Metrics.BindAddress = "0"
	options.Controller.SkipNameValidation = new(true)
	return options
}

// A link is the way from an operator to the API server.
type link struct {
	isDown atomic.Bool
	writes atomic.Int64
}

var errLinkDown = errors.New("the link is down")

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func (l *link) wrap(next http.RoundTripper) http.RoundTripper {
	return roundTripper(func(r *http.Request) (*http.Response, error) {
		if l.isDown.Load() {
			return nil, errLinkDown
		}
		if r.Method != http.MethodGet {
			l.writes.Add(1)
		}
		return next.RoundTrip(r)
	})
}

// startOperator runs an operator in this process until the test ends.
func (s *realSite) startOperator(cloud *fakebackend.Backend, lease time.Duration) (*kube.Fleets, *link) {
	way := new(link)
	restConfig := rest.CopyConfig(s.plane.Config)
	restConfig.Wrap(way.wrap)
	mgr, err := ctrl.NewManager(restConfig, managerOptions(s.T))
	require.NoError(s.T, err)
	config := kube.Config{Namespace: "ops", Name: "fleets", Lease: lease}
	config.Clusters.Backend = fakebackend.Lister{Backend: cloud}
	config.Clusters.Logger = slog.New(slog.DiscardHandler)
	fleets, err := setUp(mgr, config)
	require.NoError(s.T, err)

	var running sync.WaitGroup
	s.Cleanup(running.Wait)
	running.Go(func() { cloud.Run(s.Context()) })
	running.Go(func() {
		if err := mgr.Start(s.Context()); err != nil && !errors.Is(err, context.Canceled) {
			s.Error(err)
		}
	})
	return fleets, way
}

func TestRealServer_TroubleShowsAndLosesNothing(t *testing.T) {
	t.Parallel()
	s := newRealSite(t)
	cloud := fakebackend.New(fakebackend.Config{})
	fleets, way := s.startOperator(cloud, shortLease)
	s.create("a", plain)
	s.confirm("a")
	s.awaitReason("a", condition.Available)

	s.patchSpec("a", `{"count": -1}`)
	require.Contains(t, s.awaitReason("a", kube.SpecRefused), "negative count")
	s.patchSpec("a", `{"count": 3, "image": "`+strings.Repeat("x", 600<<10)+`"}`)
	require.Contains(t, s.awaitReason("a", kube.SpecRefused), "cannot be stored")
	s.patchSpec("a", `{"image": null}`)
	s.awaitReason("a", condition.Available)

	t.Log("the API server refuses to write the store, so the status can still say so")
	s.run(`kubectl -n ops patch secret fleets-store -p '{"immutable": true}'`)
	require.Contains(t, s.awaitReason("a", kube.NoLeader), "immutable")
	s.run(`kubectl -n ops get secret fleets-store -o json | sed '/"immutable"/d' | kubectl replace --force -f -`)
	commands := kubetest.Commands(s.awaitReason("a", condition.StoreOutdated))
	s.run(commands[len(commands)-1])
	s.awaitReason("a", condition.Available)

	t.Log("the API server cannot be reached")
	way.isDown.Store(true)
	s.patchSpec("a", `{"count": 4}`)
	s.await(func() error {
		if fleets.IsLeader() {
			return errors.New("the operator still leads")
		}
		return nil
	})
	require.Equal(t, 3, cloud.LiveTotal())
	way.isDown.Store(false)
	s.awaitReason("a", condition.Available)
	require.Equal(t, 4, cloud.LiveTotal())
	require.Equal(t, 1, cloud.Created("m-0"))
}

func TestRealServer_MeasureWrites(t *testing.T) {
	if !*measures {
		t.Skip("it needs -measure")
	}
	const count = 200
	s := newRealSite(t)
	cloud := fakebackend.New(fakebackend.Config{JoinAfter: 30 * time.Second})
	_, way := s.startOperator(cloud, 0)
	s.create("empty", FleetSpec{})
	s.confirm("empty")
	s.awaitReason("empty", condition.Available)

	before := way.writes.Load()
	began := time.Now()
	for i := range count {
		s.create(fmt.Sprint("f", i), FleetSpec{Count: fleetSize})
	}
	s.awaitAllAvailable()
	took := time.Since(began)
	time.Sleep(15 * time.Second) // Events and counts may follow.
	require.Equal(t, count*fleetSize, cloud.LiveTotal())
	perMachine := float64(way.writes.Load()-before) / (count * fleetSize)
	t.Logf("%d fleets are ready after %.0f s, with %.2f writes for each machine", count, took.Seconds(), perMachine)
	require.LessOrEqual(t, perMachine, maxWritesPerMachine)
}
