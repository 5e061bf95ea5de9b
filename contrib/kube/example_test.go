package kube_test

import (
	"context"
	"log"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/manager/signals"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// A Database has a status with a field of its own.
type Database struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitzero"`

	Status struct {
		kube.Status `json:",inline"`
		Hosts       []string `json:"hosts,omitempty"`
	} `json:"status,omitzero"`
}

func (d *Database) ClusterStatus() *kube.Status { return &d.Status.Status }

func (d *Database) DeepCopyObject() runtime.Object {
	out := *d
	d.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	d.Status.DeepCopyInto(&out.Status.Status)
	out.Status.Hosts = slices.Clone(d.Status.Hosts)
	return &out
}

type databaseReconciler struct {
	client client.Client
	fleets *kube.Fleets
}

// Reconcile runs three members for each Database, and publishes the addresses of those that are up.
func (r databaseReconciler) Reconcile(ctx context.Context, db *Database) (reconcile.Result, error) {
	var group clusters.Group
	group.Machines.Count = 3
	group.Members.Membership = members.Quorum
	group.Members.Program = &members.Program{Command: []string{"mydb"}, Health: []string{"mydb-ping"}}
	cluster, err := r.fleets.Sync(ctx, db, clusters.Spec{Groups: clusters.Groups{"db": group}})
	if err != nil || cluster.Controller == nil { // A standby gets no controller.
		return reconcile.Result{}, err
	}

	before := db.DeepCopyObject().(*Database)
	db.Status.Hosts = nil
	for _, member := range members.List(cluster.Controller, "db") {
		if member.State == members.Up {
			db.Status.Hosts = append(db.Status.Hosts, member.Host)
		}
	}
	if slices.Equal(db.Status.Hosts, before.Status.Hosts) {
		return reconcile.Result{}, nil
	}
	return reconcile.Result{}, r.client.Status().Patch(ctx, db, client.MergeFrom(before))
}

func ExampleNew() {
	scheme := runtime.NewScheme() // Add Database, its list and the types of core/v1.
	mgr, err := manager.New(config.GetConfigOrDie(), manager.Options{Scheme: scheme})
	if err != nil {
		log.Fatal(err)
	}
	home := &kube.Phonehome{URL: "https://databases.example.com:8443/home", Listen: ":8443"}
	home.Provider = func(home *phonehome.Config) (phonehome.Provider, error) {
		return localmachine.New(localmachine.Config{Dir: "machines", Script: home.Script, Loopback: true})
	}
	fleets, err := kube.New(mgr, &Database{}, kube.Config{Namespace: "databases-system", Name: "databases", Phonehome: home})
	if err != nil {
		log.Fatal(err)
	}
	if err := fleets.Builder().Complete(reconcile.AsReconciler(mgr.GetClient(), databaseReconciler{mgr.GetClient(), fleets})); err != nil {
		log.Fatal(err)
	}
	if err := mgr.Start(signals.SetupSignalHandler()); err != nil {
		log.Fatal(err)
	}
}
