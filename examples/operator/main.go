// Command operator is a Kubernetes operator for the resource Fleet. Its machines are local processes.
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"

	"github.com/go-logr/logr"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

func main() {
	options := ctrl.Options{Scheme: newScheme()}
	home := new(kube.Phonehome)
	flag.StringVar(&home.URL, "url", "https://127.0.0.1:8443/home", "where the machines reach the leader")
	flag.StringVar(&home.Listen, "listen", "127.0.0.1:8443", "the address at which the leader serves them")
	flag.StringVar(&options.Metrics.BindAddress, "metrics", "0", "the address of the metrics, or 0 for none")
	dir := flag.String("machines", "machines", "the directory of the local machines")
	flag.Parse()
	home.Provider = func(home *phonehome.Config) (phonehome.Provider, error) { // Open your cloud here instead.
		return localmachine.New(localmachine.Config{Dir: *dir, Script: home.Script, Loopback: true})
	}

	ctrl.SetLogger(logr.FromSlogHandler(slog.Default().Handler()))
	mgr, err := ctrl.NewManager(ctrl.GetConfigOrDie(), options)
	if err != nil {
		log.Fatal(err)
	}
	if err := setUp(mgr, kube.Config{Namespace: "fleet-system", Name: "fleets", Phonehome: home}); err != nil {
		log.Fatal(err)
	}
	if err := mgr.Start(ctrl.SetupSignalHandler()); err != nil {
		log.Fatal(err)
	}
}

func setUp(mgr ctrl.Manager, config kube.Config) error {
	fleets, err := kube.New(mgr, &Fleet{}, config)
	if err != nil {
		return err
	}
	return fleets.Builder().Complete(reconcile.AsReconciler(mgr.GetClient(), reconciler{fleets}))
}

type reconciler struct{ fleets *kube.Fleets }

func (r reconciler) Reconcile(ctx context.Context, fleet *Fleet) (ctrl.Result, error) {
	var group clusters.Group
	group.Machines.Count = fleet.Spec.Replicas
	group.Members.Program = &members.Program{Command: fleet.Spec.Command, Health: fleet.Spec.Health}
	if fleet.Spec.Quorum {
		group.Members.Membership = members.Quorum
	}
	_, err := r.fleets.Sync(ctx, fleet, clusters.Spec{Groups: clusters.Groups{"node": group}})
	return ctrl.Result{}, err
}
