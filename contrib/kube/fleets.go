// This file connects the clusters to a manager of controller-runtime.

package kube

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client/apiutil"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/source"

	"github.com/swactor/provisioning"
)

// workers is the number of objects that are synced at once. A Sync mostly waits for commits, and concurrent ones share those.
const workers = 32

// Fleets has the clusters of all objects of one kind. It is safe for concurrent use.
type Fleets struct {
	config   Config
	mgr      manager.Manager
	kind     Object // is only copied
	gvk      schema.GroupVersionKind
	recorder events.EventRecorder
	objects  tracker
	account  *account // nil until it is needed; only campaign uses it

	term     atomic.Pointer[term]    // nil unless this process leads
	obstacle atomic.Pointer[verdict] // why no process can lead, or nil
}

// New adds the clusters of a kind of object to a manager of controller-runtime. kind is an empty object, and the scheme of the
// manager has to know it and the Secrets of core/v1. The error wraps [provisioning.ErrInvalidConfig], unless the manager has
// already stopped. A manager may have several kinds, but each needs its own Name, and only one may use Phonehome.
//
// Once the manager runs, this process competes for the store. If it loses the store later, as while the API server is down, it
// becomes a standby and competes again.
func New(mgr manager.Manager, kind Object, config Config) (*Fleets, error) {
	if mgr == nil || kind == nil {
		return nil, configError("a manager and a kind are required")
	}
	if err := config.validate(); err != nil {
		return nil, err
	}
	gvk, err := apiutil.GVKForObject(kind, mgr.GetScheme())
	if err != nil {
		return nil, fmt.Errorf("%w: kube: %w", provisioning.ErrInvalidConfig, err)
	}
	if !mgr.GetScheme().Recognizes(schema.GroupVersionKind{Version: "v1", Kind: "Secret"}) {
		return nil, configError("the scheme of the manager lacks the types of core/v1")
	}

	f := &Fleets{config: config.withDefaults(), mgr: mgr, kind: kind, gvk: gvk, recorder: mgr.GetEventRecorder(config.Name)}
	if err := f.enroll(); err != nil {
		return nil, err
	}
	if err := mgr.Add(runnable{f}); err != nil {
		f.withdraw()
		return nil, err
	}
	return f, nil
}

// Builder returns the builder of the controller for the kind. That controller reconciles an object whenever the object or its
// cluster changes, with 32 workers. Call Builder once, add any watches of your own, and call Complete.
func (f *Fleets) Builder() *builder.Builder {
	return builder.ControllerManagedBy(f.mgr).
		For(f.newObject(), builder.WithPredicates(predicate.Funcs{UpdateFunc: f.objects.noteUpdate})).
		WatchesRawSource(source.Func(f.objects.useQueue)).
		WithOptions(controller.Options{MaxConcurrentReconciles: workers})
}

// IsLeader reports whether this process looks after the clusters.
func (f *Fleets) IsLeader() bool { return f.currentTerm() != nil }

// ServeHTTP serves the machines of [Config.Phonehome]. A standby answers with the status 503.
func (f *Fleets) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	t := f.currentTerm()
	if t == nil || t.home == nil {
		http.Error(w, "this process serves no machines at present", http.StatusServiceUnavailable)
		return
	}
	t.reports.note(t.home.backend, r)
	t.handler.ServeHTTP(w, r)
}

// currentTerm returns nil unless this process leads.
func (f *Fleets) currentTerm() *term {
	t := f.term.Load()
	if t == nil || t.store.Context().Err() != nil {
		return nil
	}
	return t
}

func (f *Fleets) newObject() Object { return f.kind.DeepCopyObject().(Object) }

func (f *Fleets) isKind(object Object) bool { return reflect.TypeOf(object) == reflect.TypeOf(f.kind) }

// kindName names the kind in a form that kubectl resolves whatever its plural is.
func (f *Fleets) kindName() string { return f.gvk.GroupKind().String() }

func (f *Fleets) log() *slog.Logger { return f.config.Clusters.Logger }

// runnable keeps the method Start out of the API of Fleets.
type runnable struct{ *Fleets }

// ServesMachines tells package kubetest which Fleets of a replica get the requests of the machines.
func (r runnable) ServesMachines() bool { return r.config.Phonehome != nil }

// Start implements [manager.Runnable].
func (r runnable) Start(ctx context.Context) error {
	defer r.withdraw()
	unregister := r.registerMetrics()
	defer unregister()
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { r.watchMissingObjects(ctx) })
	r.campaign(ctx)
	return nil
}
