package clusters_test

import (
	"context"
	"crypto/rand"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

// docs/embedding.md has both functions.

func putDatabase(ctx context.Context, manager *clusters.Manager, customer string, size int) ([]members.Member, error) {
	program := &members.Program{Commands: members.Commands{Command: []string{"mydb"}, Health: []string{"mydb-ping"}}}
	err := manager.Apply(ctx, customer, clusters.Spec{Groups: clusters.Groups{"db": {
		Machines: provisioning.NodeGroupSpec{Count: size, Shape: provisioning.NodeShape{Image: "mydb-1.4"}},
		Members:  members.Group{Membership: members.Quorum, Program: program},
	}}})
	if err != nil {
		return nil, err
	}
	cluster, err := manager.Wait(ctx, customer)
	if err != nil {
		return nil, err
	}
	return members.List(cluster.Controller, "db"), nil
}

func TestADatabaseOutlastsAPowerCut(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1) // the same run IDs each time, so that the faults repeat
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 12*time.Hour) // or a wait in vain would never end
		defer cancel()
		cloud := fakebackend.New(fakebackend.Config{DistinctAddresses: true, OnCall: fakebackend.Random(1, 0.1)})
		home := phonehome.Config{URL: "https://service.test/home", Secret: []byte(rand.Text() + rand.Text())}
		machines := memberstest.New(memberstest.Config{Cloud: cloud, Home: home, Exec: func(ctx context.Context, p *memberstest.Process) int {
			if p.Args[0] == "mydb" {
				<-ctx.Done()
			}
			return 0
		}})
		defer machines.Close()
		backend, err := phonehome.New(machines, home)
		require.NoError(t, err)
		manager, err := clusters.Open(ctx, clusters.Config{Backend: backend, Store: new(fakebackend.Store)})
		require.NoError(t, err)
		machines.Connect(manager.Handler(backend))
		go manager.Run(ctx)

		before, err := putDatabase(ctx, manager, "acme", 3)
		require.NoError(t, err)
		for _, flip := range []func(provisioning.ExternalKey) bool{machines.PowerOff, machines.PowerOn} {
			for _, m := range before {
				require.True(t, flip(m.Key))
			}
			time.Sleep(30 * time.Minute)
		}
		after, err := putDatabase(ctx, manager, "acme", 3)
		require.NoError(t, err)
		require.Equal(t, before, after)
	})
}
