// This file has the operator that the tests run, and the world in virtual time that it runs in.

package kube_test

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/util/retry"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/contrib/kube/kubetest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

type Fleet struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              FleetSpec   `json:"spec"`
	Status            kube.Status `json:"status,omitzero"`
}

type FleetSpec struct {
	Count   int    `json:"count"`
	Image   string `json:"image,omitempty"`
	Command string `json:"command,omitempty"` // empty for a group without a program
	Quorum  bool   `json:"quorum,omitempty"`
}

type FleetList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []Fleet `json:"items"`
}

func (f *Fleet) ClusterStatus() *kube.Status { return &f.Status }

func (f *Fleet) DeepCopyObject() runtime.Object {
	out := *f
	f.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	f.Status.DeepCopyInto(&out.Status)
	return &out
}

func (l *FleetList) DeepCopyObject() runtime.Object {
	out := &FleetList{TypeMeta: l.TypeMeta, ListMeta: l.ListMeta}
	for _, f := range l.Items {
		out.Items = append(out.Items, *f.DeepCopyObject().(*Fleet))
	}
	return out
}

func newScheme(t testing.TB) *runtime.Scheme {
	scheme := runtime.NewScheme()
	require.NoError(t, corev1.AddToScheme(scheme))
	version := schema.GroupVersion{Group: "example.com", Version: "v1"}
	scheme.AddKnownTypes(version, new(Fleet), new(FleetList))
	metav1.AddToGroupVersion(scheme, version)
	return scheme
}

func specOf(f *Fleet) clusters.Spec {
	var g clusters.Group
	g.Machines.Count = f.Spec.Count
	g.Machines.Shape.Image = f.Spec.Image
	if f.Spec.Command != "" {
		g.Members.Program = &members.Program{Command: []string{f.Spec.Command}, Health: []string{"ping"}}
	}
	if f.Spec.Quorum {
		g.Members.Membership = members.Quorum
	}
	return clusters.Spec{Groups: clusters.Groups{"m": g}}
}

// setUp is the whole operator.
func setUp(mgr manager.Manager, config kube.Config) (*kube.Fleets, error) {
	fleets, err := kube.New(mgr, new(Fleet), config)
	if err != nil {
		return nil, err
	}
	return fleets, fleets.Builder().Complete(reconcile.AsReconciler(mgr.GetClient(), reconciler{fleets}))
}

type reconciler struct{ fleets *kube.Fleets }

func (r reconciler) Reconcile(ctx context.Context, f *Fleet) (reconcile.Result, error) {
	_, err := r.fleets.Sync(ctx, f, specOf(f))
	return reconcile.Result{}, err
}

var (
	plain    = FleetSpec{Count: 3}
	database = FleetSpec{Count: 3, Command: "db", Quorum: true}
	workers  = FleetSpec{Count: 3, Command: "work"}
)

// settleTime is long enough for each test to come to rest.
const settleTime = 15 * time.Minute

// A world is one account at a provider. It has phonehome if its first fleet has a program.
type world struct {
	*testing.T
	spec     FleetSpec
	cloud    *fakebackend.Backend
	machines *kubetest.Machines // nil without phonehome

	founders atomic.Int32 // how many machines have created an empty database
	starts   atomic.Int32 // how often a command has started
}

// A site is one Kubernetes cluster.
type site struct {
	*world
	*kubetest.Server
	config  kube.Config
	replica *kubetest.Replica // the last that was started
	fleets  *kube.Fleets      // of that replica
}

// withFleet runs a test on a site that has the ready fleet "a".
func withFleet(t *testing.T, spec FleetSpec, test func(*site)) {
	synctest.Test(t, func(t *testing.T) {
		s := newWorld(t, spec, fakebackend.Config{}).newSite()
		s.install()
		s.create("a", spec)
		s.expect("a", condition.Available, spec.Count)
		test(s)
	})
}

func withEachKind(t *testing.T, test func(*site)) {
	t.Run("plain", func(t *testing.T) { withFleet(t, plain, test) })
	t.Run("database", func(t *testing.T) { withFleet(t, database, test) })
}

func newWorld(t *testing.T, spec FleetSpec, config fakebackend.Config) *world {
	config.DistinctAddresses = true
	config.JoinAfter = 30 * time.Second
	w := &world{T: t, spec: spec, cloud: fakebackend.New(config)}
	if spec.Command == "" {
		go w.cloud.Run(t.Context())
	}
	return w
}

func (w *world) exec(ctx context.Context, p *memberstest.Process) int {
	_, err := p.ReadFile("data")
	hasData := err == nil
	switch {
	case p.Args[0] == "ping" && hasData:
		return 0
	case p.Args[0] == "ping", p.Args[0] == "crash":
		return 1
	case p.Args[0] == "db" && !hasData && p.Env["SWACTOR_FOUNDING"] == "1":
		w.founders.Add(1)
	}
	w.starts.Add(1)
	_, err = p.Write([]byte("serving on " + p.Key.Node + "\n"))
	if err != nil || p.WriteFile("data", []byte("rows")) != nil {
		return 1
	}
	<-ctx.Done()
	return 0
}

// newSite returns a site without a replica. The machines report to the first site of a world.
func (w *world) newSite() *site {
	s := &site{world: w, Server: kubetest.New(w.T, newScheme(w.T), new(Fleet))}
	s.config = kube.Config{Namespace: "ops", Name: "fleets"}
	s.config.Clusters.Logger = slog.New(slog.DiscardHandler)
	if w.spec.Command == "" {
		s.config.Clusters.Backend = fakebackend.Lister{Backend: w.cloud}
		return s
	}
	if w.machines == nil {
		w.machines = s.NewMachines(w.cloud, w.exec)
	}
	s.config.Phonehome = &kube.Phonehome{URL: "https://operator.test/home", Provider: w.machines.Open}
	return s
}

// moveHere lets the machines report to this site from now on.
func (s *site) moveHere() {
	if s.machines != nil {
		s.machines.Connect(s.Server)
	}
}

func (s *site) start() *kubetest.Replica {
	s.replica = s.Start(func(mgr manager.Manager) (err error) {
		s.fleets, err = setUp(mgr, s.config)
		return err
	})
	return s.replica
}

func (s *site) install() {
	s.start()
	s.Confirm(s.config)
}

func (s *site) restart() {
	s.replica.Stop()
	s.start()
}

// sealSecrets gives the next replica a hook for secrets, which fails while the result is true.
func (s *site) sealSecrets() *atomic.Bool {
	isSealed := new(atomic.Bool)
	isSealed.Store(true)
	s.config.Clusters.Secrets = func(context.Context, string, provisioning.NodeGroupID) (map[string]string, error) {
		if isSealed.Load() {
			return nil, errors.New("the vault is sealed")
		}
		return nil, nil
	}
	return isSealed
}

// otherAccount is a provider whose lists are empty, as with the wrong credentials.
type otherAccount struct{ phonehome.Provider }

func (otherAccount) ListMachines(context.Context, provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(func(provisioning.Machine, error) bool) {}
}

// useOtherAccount gives the next replica the wrong credentials.
func (s *site) useOtherAccount() {
	s.config.Phonehome.Provider = func(home *phonehome.Config) (phonehome.Provider, error) {
		provider, err := s.machines.Open(home)
		return otherAccount{provider}, err
	}
}

func named(name string) *Fleet { return &Fleet{Namespace: "team", Name: name} }

func (s *site) create(name string, spec FleetSpec) {
	f := named(name)
	f.Spec = spec
	require.NoError(s.T, s.Create(s.Context(), f))
}

func (s *site) get(name string) *Fleet {
	s.Helper()
	f := named(name)
	require.NoError(s.T, s.Get(s.Context(), client.ObjectKeyFromObject(f), f))
	return f
}

func (s *site) edit(name string, change func(*Fleet)) {
	require.NoError(s.T, retry.RetryOnConflict(retry.DefaultRetry, func() error {
		f := s.get(name)
		change(f)
		return s.Update(s.Context(), f)
	}))
}

func (s *site) annotate(name, change string) {
	s.Kubectl("kubectl -n team annotate fleet " + name + " provisioning.swactor.io/" + change)
}

func (s *site) delete(name string) { s.Kubectl("kubectl -n team delete fleet " + name) }

func (s *site) deleteSecret(name string) { s.Kubectl("kubectl -n ops delete secret " + name) }

func (s *site) secret(name string) *corev1.Secret {
	secret := new(corev1.Secret)
	require.NoError(s.T, s.Get(s.Context(), client.ObjectKey{Namespace: "ops", Name: name}, secret))
	return secret
}

// follow runs the command in the condition of a fleet that contains a text.
func (s *site) follow(name, text string) {
	s.Helper()
	s.Follow(named(name), text)
}

// erase deletes a fleet with its data.
func (s *site) erase(name string) {
	s.Helper()
	s.annotate(name, "deletion-policy=Delete")
	s.delete(name)
	s.expectGone(name, 0)
}

// expect lets everything come to rest, and checks the reason of a fleet and the bill of the whole account.
func (s *site) expect(name string, reason condition.Reason, billed int) *Fleet {
	s.Helper()
	return s.expectAfter(settleTime, name, reason, billed)
}

// expectSoon is a cheaper expect, for a step that rents nothing and waits for no timeout.
func (s *site) expectSoon(name string, reason condition.Reason, billed int) *Fleet {
	s.Helper()
	return s.expectAfter(3*time.Minute, name, reason, billed)
}

func (s *site) expectAfter(wait time.Duration, name string, reason condition.Reason, billed int) *Fleet {
	s.Helper()
	time.Sleep(wait)
	f := named(name)
	ready := s.Ready(f)
	require.EqualValues(s.T, reason, ready.Reason, ready.Message)
	require.Equal(s.T, f.Generation, f.Status.ObservedGeneration)
	require.Equal(s.T, billed, s.cloud.LiveTotal())
	return f
}

func (s *site) expectGone(name string, billed int) {
	s.Helper()
	time.Sleep(settleTime)
	f := named(name)
	err := s.Get(s.Context(), client.ObjectKeyFromObject(f), f)
	require.True(s.T, apierrors.IsNotFound(err), "the fleet is still there: %v, %v", err, f.Status)
	require.Equal(s.T, billed, s.cloud.LiveTotal())
}

// requireFirstMachines checks that the first fleet has lost no machine, and that its database was founded only once.
func (w *world) requireFirstMachines() {
	w.Helper()
	for _, slot := range []provisioning.LogicalNodeID{"m-0", "m-1", "m-2"} {
		require.Zero(w.T, w.cloud.Destroyed(slot), slot)
		require.Equal(w.T, 1, w.cloud.Created(slot), slot)
	}
	if w.spec.Quorum {
		require.EqualValues(w.T, 3, w.founders.Load())
	}
}
