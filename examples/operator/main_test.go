package main

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	ctrl "sigs.k8s.io/controller-runtime"

	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/contrib/kube/kubetest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members/memberstest"
)

func TestADatabaseOutlastsACrashAndADeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := kubetest.New(t, newScheme(), &Fleet{})
		cloud := fakebackend.New(fakebackend.Config{DistinctAddresses: true})
		machines := server.NewMachines(cloud, func(ctx context.Context, p *memberstest.Process) int {
			if p.Args[0] == "db" { // A server runs until it is stopped, and a check returns at once.
				<-ctx.Done()
			}
			return 0
		})
		config := kube.Config{Namespace: "fleet-system", Name: "fleets"}
		config.Phonehome = &kube.Phonehome{URL: "https://operator.test/home", Provider: machines.Open}
		config.Clusters.Logger = slog.New(slog.DiscardHandler)
		operator := func(mgr ctrl.Manager) error { return setUp(mgr, config) }
		leader := server.Start(operator)
		server.Confirm(config)

		db := &Fleet{Namespace: "shop", Name: "db"}
		db.Spec = FleetSpec{Replicas: 3, Command: []string{"db"}, Health: []string{"ping"}, Quorum: true}
		require.NoError(t, server.Create(t.Context(), db))
		time.Sleep(80 * time.Second) // The machines are booting now.
		leader.Kill()
		server.Start(operator)
		time.Sleep(10 * time.Minute)
		require.Equal(t, "Available", server.Ready(db).Reason)

		require.NoError(t, server.Delete(t.Context(), db))
		time.Sleep(time.Hour)
		require.Equal(t, "DeletionProtected", server.Ready(db).Reason)
		require.Equal(t, 3, cloud.LiveTotal())

		server.Follow(db, "deletion-policy=Delete")
		time.Sleep(10 * time.Minute)
		require.Zero(t, cloud.LiveTotal())
	})
}
