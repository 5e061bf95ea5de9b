// This file adds to the fake client what an operator needs of a real API server: UIDs, generations and watches.

package kubetest

import (
	"reflect"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/uuid"
	clienttesting "k8s.io/client-go/testing"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// storage has the objects of the fake client. It calls the handlers of the watches itself, because a watch of the fake client
// panics once it is 100 events behind.
type storage struct {
	clienttesting.ObjectTracker

	mu      sync.Mutex // is held during a write, so that handlers see the writes in order
	watches map[*watch]bool
}

// A watch is a handler for the objects of one Go type.
type watch struct {
	goType  reflect.Type
	handler toolscache.ResourceEventHandler
}

func newStorage(scheme *runtime.Scheme) *storage {
	decoder := serializer.NewCodecFactory(scheme).UniversalDecoder()
	return &storage{ObjectTracker: clienttesting.NewObjectTracker(scheme, decoder), watches: make(map[*watch]bool)}
}

// Create implements [clienttesting.ObjectTracker].
func (s *storage) Create(resource schema.GroupVersionResource, object runtime.Object, namespace string, options ...metav1.CreateOptions) error {
	created := object.(client.Object)
	created.SetUID(uuid.NewUUID())
	created.SetGeneration(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.ObjectTracker.Create(resource, object, namespace, options...); err != nil {
		return err
	}
	s.notify(object, func(h toolscache.ResourceEventHandler) { h.OnAdd(object.DeepCopyObject(), false) })
	return nil
}

// Update implements [clienttesting.ObjectTracker].
func (s *storage) Update(resource schema.GroupVersionResource, object runtime.Object, namespace string, options ...metav1.UpdateOptions) error {
	next := object.(client.Object)
	s.mu.Lock()
	defer s.mu.Unlock()
	stored, err := s.Get(resource, namespace, next.GetName())
	if err != nil {
		return err
	}
	if err := succeed(stored.(client.Object), next); err != nil {
		return err
	}
	if err := s.ObjectTracker.Update(resource, object, namespace, options...); err != nil {
		return err
	}
	s.notify(object, func(h toolscache.ResourceEventHandler) { h.OnUpdate(stored, object.DeepCopyObject()) })
	return nil
}

// Patch implements [clienttesting.ObjectTracker]. It gets the object with the patch applied.
func (s *storage) Patch(resource schema.GroupVersionResource, object runtime.Object, namespace string, _ ...metav1.PatchOptions) error {
	return s.Update(resource, object, namespace)
}

// Delete implements [clienttesting.ObjectTracker].
func (s *storage) Delete(resource schema.GroupVersionResource, namespace, name string, options ...metav1.DeleteOptions) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	stored, err := s.Get(resource, namespace, name)
	if err != nil {
		return err
	}
	if err := s.ObjectTracker.Delete(resource, namespace, name, options...); err != nil {
		return err
	}
	s.notify(stored, func(h toolscache.ResourceEventHandler) { h.OnDelete(stored) })
	return nil
}

func (s *storage) notify(object runtime.Object, tell func(toolscache.ResourceEventHandler)) {
	for w := range s.watches {
		if w.goType == reflect.TypeOf(object) {
			tell(w.handler)
		}
	}
}

func (s *storage) addWatch(w *watch) (remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watches[w] = true
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.watches, w)
	}
}

// succeed gives the next version of an object its UID and its generation. The generation grows with each change outside the
// metadata and the status, and when the deletion begins.
func succeed(stored, next client.Object) error {
	was, err := specOf(stored)
	if err != nil {
		return err
	}
	is, err := specOf(next)
	if err != nil {
		return err
	}
	generation := stored.GetGeneration()
	beginsDeletion := stored.GetDeletionTimestamp() == nil && next.GetDeletionTimestamp() != nil
	if beginsDeletion || !reflect.DeepEqual(was, is) {
		generation++
	}
	next.SetUID(stored.GetUID())
	next.SetGeneration(generation)
	return nil
}

func specOf(object client.Object) (map[string]any, error) {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object.DeepCopyObject())
	for _, key := range []string{"apiVersion", "kind", "metadata", "status"} {
		delete(fields, key)
	}
	return fields, err
}
