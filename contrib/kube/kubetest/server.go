// This file has the API server, and what a test does there in the place of a person.

package kubetest

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/meta/testrestmapper"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/contrib/kube/internal/secretstore"
)

// Server is an API server in memory. Use it as a client. It is safe for concurrent use, but the methods that may fail the test
// belong on the test's own goroutine.
type Server struct {
	client.WithWatch
	t       testing.TB
	storage *storage
	writes  atomic.Int64

	mu       sync.Mutex
	replicas []*Replica
	events   []Event
}

// An Event is one that a replica has recorded.
type Event struct {
	Object client.ObjectKey
	Type   string // Normal or Warning
	Reason string
	Note   string
}

// New returns an empty server. scheme has to know each kind and its list, and gets the types of core/v1. The kinds have the
// subresource "status".
func New(t testing.TB, scheme *runtime.Scheme, kinds ...client.Object) *Server {
	t.Helper()
	if !scheme.IsVersionRegistered(corev1.SchemeGroupVersion) {
		if err := corev1.AddToScheme(scheme); err != nil {
			t.Fatal(err)
		}
	}
	s := &Server{t: t, storage: newStorage(scheme)}
	s.WithWatch = fake.NewClientBuilder().
		WithScheme(scheme).
		WithObjectTracker(s.storage).
		WithRESTMapper(testrestmapper.TestOnlyStaticRESTMapper(scheme)).
		WithStatusSubresource(kinds...).
		WithGlobalResourceVersionCounter().
		Build()
	return s
}

// Confirm confirms the new store of an operator, as a person has to at its first start. It needs a replica, because that
// creates the store. The operator takes the lead within the length of its lease.
func (s *Server) Confirm(config kube.Config) {
	s.t.Helper()
	time.Sleep(time.Second)
	head := &corev1.Secret{Namespace: config.Namespace, Name: config.Name + "-store"}
	if err := s.Get(s.t.Context(), client.ObjectKeyFromObject(head), head); err != nil {
		s.t.Fatalf("kubetest: no replica has created the store: %v", err)
	}
	s.Kubectl("kubectl -n " + head.Namespace + " annotate secret " + head.Name + " --overwrite " + secretstore.ConfirmAnnotation + "=" + string(head.UID))
}

// Ready reads an object again, and returns its condition Ready. That is zero if the object has none or is gone.
func (s *Server) Ready(object kube.Object) metav1.Condition {
	s.t.Helper()
	err := s.Get(s.t.Context(), client.ObjectKeyFromObject(object), object)
	if client.IgnoreNotFound(err) != nil {
		s.t.Fatal(err)
	}
	ready := meta.FindStatusCondition(object.ClusterStatus().Conditions, kube.ConditionReady)
	if err != nil || ready == nil {
		return metav1.Condition{}
	}
	return *ready
}

// Follow runs the command in the message of an object's condition that contains a text, such as "deletion-policy=Delete". It
// fails the test unless there is exactly one.
func (s *Server) Follow(object kube.Object, text string) {
	s.t.Helper()
	ready := s.Ready(object)
	commands := slices.DeleteFunc(Commands(ready.Message), func(command string) bool { return !strings.Contains(command, text) })
	if len(commands) != 1 {
		s.t.Fatalf("kubetest: %d commands contain %q in the condition %s: %s", len(commands), text, ready.Reason, ready.Message)
	}
	s.Kubectl(commands[0])
}

// Restore creates objects as a tool for backups does. Each keeps its annotations and finalizers, but gets a new UID. The
// arguments are not modified.
func (s *Server) Restore(objects ...client.Object) {
	s.t.Helper()
	for _, object := range objects {
		restored := object.DeepCopyObject().(client.Object)
		restored.SetResourceVersion("")
		if err := s.Create(s.t.Context(), restored); err != nil {
			s.t.Fatal(err)
		}
	}
}

// Secrets returns the Secrets of a namespace. Those of the operator's namespace are its backup.
func (s *Server) Secrets(namespace string) (secrets []client.Object) {
	s.t.Helper()
	var list corev1.SecretList
	if err := s.List(s.t.Context(), &list, client.InNamespace(namespace)); err != nil {
		s.t.Fatal(err)
	}
	for i := range list.Items {
		secrets = append(secrets, &list.Items[i])
	}
	return secrets
}

// Writes counts the writes and events that the replicas have sent, including those that were refused.
func (s *Server) Writes() int { return int(s.writes.Load()) }

// Events returns the events of all replicas, the oldest first.
func (s *Server) Events() []Event {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.events)
}

func (s *Server) record(e Event) {
	s.writes.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = append(s.events, e)
}

// ServeHTTP passes a request of a machine to the leader, as the Service of the operator does.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	replicas := slices.Clone(s.replicas)
	s.mu.Unlock()
	for _, replica := range replicas {
		for _, leader := range replica.leading() {
			if leader.ServesMachines() {
				leader.ServeHTTP(w, r)
				return
			}
		}
	}
	http.Error(w, "no replica leads", http.StatusServiceUnavailable)
}
