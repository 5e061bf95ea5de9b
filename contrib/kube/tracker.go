// This file leads from a cluster back to its object, for the work queue and for events.

package kube

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
)

const (
	// wakeDelay lets the changes of several machines share one Sync.
	wakeDelay = 2 * time.Second

	// missingInterval is the time between two searches for objects that have gone without their finalizer.
	missingInterval = time.Minute
)

type queue = workqueue.TypedRateLimitingInterface[reconcile.Request]

// tracked is what this process remembers of an object.
type tracked struct {
	key     client.ObjectKey
	uid     types.UID
	cluster string

	// Only Sync uses these fields, and its calls for one object do not overlap.
	latest       version            // what the API server had when it was last asked
	replaced     []string           // the resource versions that the writes of the last Sync have replaced
	reportedAt   time.Time          // when the status was last written
	failingSince time.Time          // when the present series of failures began, or zero
	deleting     provisioning.RunID // the run that deletingIn has been seen to delete
	deletingIn   *term
	requests     map[actionKey]request // the actions that the object asks for
	vanishing    vanishing
	isWarned     bool // an event has said that the policy Retain came too late

	isOrphaned atomic.Bool // the object was deleted with the propagation policy Orphan

	adoption  atomic.Pointer[adoption]            // the last one, or nil
	condition atomic.Pointer[condition.Condition] // what the object shows in place of the condition of its cluster, or nil
}

// noteVerdict keeps a verdict for the metrics. v may be nil.
func (o *tracked) noteVerdict(v *verdict) {
	if v == nil {
		o.condition.Store(nil)
		return
	}
	next := v.Condition
	next.Since = time.Now()
	if was := o.condition.Load(); was != nil && was.State == next.State {
		next.Since = was.Since
	}
	o.condition.Store(&next)
}

// A tracker has the objects that Sync has seen. The zero value is ready.
type tracker struct {
	mu        sync.Mutex
	byCluster map[string]*tracked
	queue     queue // nil until the controller has started
}

func (t *tracker) useQueue(_ context.Context, q queue) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue = q
	return nil
}

func (t *tracker) track(object client.Object) *tracked {
	key := client.ObjectKeyFromObject(object)
	name := clusterName(key)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byCluster == nil {
		t.byCluster = make(map[string]*tracked)
	}
	if o := t.byCluster[name]; o == nil || o.uid != object.GetUID() {
		t.byCluster[name] = &tracked{key: key, uid: object.GetUID(), cluster: name}
	}
	return t.byCluster[name]
}

// noteUpdate sees each version of an object, which a Sync does not. It lets all updates pass.
func (t *tracker) noteUpdate(update event.UpdateEvent) bool {
	t.noteOrphaning(update.ObjectNew)
	return true
}

// noteOrphaning remembers a deletion with --cascade=orphan, because the garbage collector removes its finalizer within moments.
func (t *tracker) noteOrphaning(object client.Object) {
	if object.GetDeletionTimestamp() != nil && controllerutil.ContainsFinalizer(object, metav1.FinalizerOrphanDependents) {
		t.track(object).isOrphaned.Store(true)
	}
}

func (t *tracker) drop(o *tracked) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byCluster[o.cluster] == o {
		delete(t.byCluster, o.cluster)
	}
}

// find returns nil if a cluster has no object.
func (t *tracker) find(cluster string) *tracked {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byCluster[cluster]
}

func (t *tracker) all() []*tracked {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.byCluster))
}

// wake has the object of a cluster reconciled after a delay, unless that is due earlier.
func (t *tracker) wake(cluster string, after time.Duration) {
	t.mu.Lock()
	o := t.byCluster[cluster]
	q := t.queue
	t.mu.Unlock()
	if o != nil && q != nil {
		q.AddAfter(reconcile.Request{NamespacedName: o.key}, after)
	}
}

func (t *tracker) wakeAll() {
	for _, o := range t.all() {
		t.wake(o.cluster, 0)
	}
}

// withHooks returns a configuration whose hooks also wake the objects.
func (f *Fleets) withHooks(t *term, user clusters.Config) clusters.Config {
	config := user
	config.OnChange = func(name string, now clusters.Cluster) {
		f.objects.wake(name, wakeDelay)
		if user.OnChange != nil {
			user.OnChange(name, now)
		}
	}
	config.Configure = func(name string, settings *provisioning.ControllerConfig) {
		if user.Configure != nil {
			user.Configure(name, settings)
		}
		t.backends.Store(name, settings.Backend)
		onEvent := settings.OnEvent
		settings.OnEvent = func(e provisioning.Event) {
			f.noteEvent(name, e)
			if onEvent != nil {
				onEvent(e)
			}
		}
	}
	return config
}

// noteEvent wakes an object whose counts may have changed. It passes only trouble on to Kubernetes, where each event is a write.
func (f *Fleets) noteEvent(cluster string, e provisioning.Event) {
	switch e.Kind {
	case provisioning.EventAttemptFailed, provisioning.EventSuspected, provisioning.EventDrainExpired:
		if o := f.objects.find(cluster); o != nil {
			f.emit(o, corev1.EventTypeWarning, "MachineTrouble", e.String())
		}
		f.objects.wake(cluster, wakeDelay)
	case provisioning.EventMachineRented, provisioning.EventReady, provisioning.EventDeleting, provisioning.EventMachineGone,
		provisioning.EventSuspicionEnded, provisioning.EventOrphan, provisioning.EventReaped:
		f.objects.wake(cluster, wakeDelay)
	}
}

// watchMissingObjects warns of each cluster that has lost its object. It deletes none (O2), because a restore may bring the
// store back before the objects.
func (f *Fleets) watchMissingObjects(ctx context.Context) {
	var warned map[string]bool
	for sleep(ctx, missingInterval) {
		for _, o := range f.objects.all() {
			if apierrors.IsNotFound(f.mgr.GetClient().Get(ctx, o.key, f.newObject())) {
				f.objects.drop(o)
			}
		}
		t := f.currentTerm()
		if t == nil {
			continue
		}
		missing := make(map[string]bool)
		for _, name := range f.withoutObject(t) {
			missing[name] = true
			if !warned[name] {
				f.log().Warn("a cluster has no object, and stays billed; create the object again to use or delete it", "cluster", name)
			}
		}
		warned = missing
	}
}

// withoutObject returns the clusters that are to have machines, but that no object owns.
func (f *Fleets) withoutObject(t *term) []string {
	return slices.DeleteFunc(t.Names(), func(name string) bool {
		if f.objects.find(name) != nil {
			return true
		}
		c, isStored := t.lookUp(name)
		return !isStored || c.Deleting || len(c.Spec.Groups) == 0
	})
}
