// This file has the parts of a manager of controller-runtime that a controller and package kube use.

package kubetest

import (
	"context"
	"fmt"
	"reflect"

	"github.com/go-logr/logr"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/config"
	"sigs.k8s.io/controller-runtime/pkg/healthz"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/recorder"
)

type fakeManager struct {
	manager.Manager // nil, so that the other methods panic
	replica         *Replica
	client          client.Client
}

func (m *fakeManager) Add(r manager.Runnable) error {
	m.replica.runnables = append(m.replica.runnables, r)
	return nil
}

func (m *fakeManager) GetClient() client.Client       { return m.client }
func (m *fakeManager) GetAPIReader() client.Reader    { return m.replica.newReader() }
func (m *fakeManager) GetScheme() *runtime.Scheme     { return m.client.Scheme() }
func (m *fakeManager) GetRESTMapper() meta.RESTMapper { return m.client.RESTMapper() }
func (m *fakeManager) GetCache() cache.Cache {
	return fakeCache{Reader: m.client, server: m.replica.server}
}
func (m *fakeManager) GetLogger() logr.Logger { return logr.Discard() }

func (m *fakeManager) AddHealthzCheck(string, healthz.Checker) error { return nil }
func (m *fakeManager) AddReadyzCheck(string, healthz.Checker) error  { return nil }

// GetControllerOptions lets all replicas of a test give their controllers the same name, and lets a panic fail the test.
func (m *fakeManager) GetControllerOptions() config.Controller {
	return config.Controller{SkipNameValidation: new(true), RecoverPanic: new(false), Logger: m.GetLogger()}
}

func (m *fakeManager) GetEventRecorder(string) recorder.EventRecorder {
	return fakeRecorder{EventRecorder: new(events.FakeRecorder), replica: m.replica}
}

// A fakeRecorder keeps the events of Eventf, and drops the others.
type fakeRecorder struct {
	recorder.EventRecorder
	replica *Replica
}

func (r fakeRecorder) Eventf(regarding, _ runtime.Object, eventType, reason, _, format string, args ...any) {
	if object, isObject := regarding.(client.Object); isObject && !r.replica.isCutOff.Load() {
		r.replica.server.record(Event{client.ObjectKeyFromObject(object), eventType, reason, fmt.Sprintf(format, args...)})
	}
}

// A fakeCache is never behind the server.
type fakeCache struct {
	client.Reader
	cache.Informers // nil, so that the other methods panic
	server          *Server
}

func (c fakeCache) WaitForCacheSync(context.Context) bool { return true }

// GetInformer returns an informer that ends with ctx.
func (c fakeCache) GetInformer(ctx context.Context, kind client.Object, _ ...cache.InformerGetOption) (cache.Informer, error) {
	return fakeInformer{life: ctx, server: c.server, kind: kind}, nil
}

type fakeInformer struct {
	cache.Informer // nil, so that the other methods panic
	life           context.Context
	server         *Server
	kind           client.Object
}

// AddEventHandlerWithOptions lists after it has begun to watch, so it may tell of an object twice, but misses none.
func (i fakeInformer) AddEventHandlerWithOptions(handler toolscache.ResourceEventHandler, _ toolscache.HandlerOptions) (toolscache.ResourceEventHandlerRegistration, error) {
	remove := i.server.storage.addWatch(&watch{goType: reflect.TypeOf(i.kind), handler: handler})
	context.AfterFunc(i.life, remove)

	gvk, err := i.server.GroupVersionKindFor(i.kind)
	if err != nil {
		return nil, err
	}
	list, err := i.server.Scheme().New(gvk.GroupVersion().WithKind(gvk.Kind + "List"))
	if err != nil {
		return nil, err
	}
	if err := i.server.List(i.life, list.(client.ObjectList)); err != nil {
		return nil, err
	}
	return synced{}, meta.EachListItem(list, func(object runtime.Object) error {
		handler.OnAdd(object, true)
		return nil
	})
}

// synced is the registration of a handler that has been told of all objects.
type synced struct {
	toolscache.ResourceEventHandlerRegistration // nil, so that the other methods panic
}

func (synced) HasSynced() bool { return true }
