package clusters_test

import (
	"context"
	"crypto/rand"
	"io/fs"
	"testing"
	"testing/cryptotest"
	"testing/fstest"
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

// README.md shows putDatabase, and docs/embedding.md links to the rest.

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

func train(ctx context.Context, manager *clusters.Manager, customer string, code fs.FS, resultDir string) (members.Result, error) {
	err := manager.Update(ctx, customer, func(spec *clusters.Spec) error {
		spec.Groups["train"] = clusters.Group{Machines: provisioning.NodeGroupSpec{Count: 4}, Members: members.Group{
			Membership: members.Gang,
			Program:    &members.Program{Files: code, Commands: members.Commands{Command: []string{"python", "train.py"}}},
			Task:       &members.Task{MaxDuration: 6 * time.Hour, Outputs: resultDir},
		}}
		return nil
	})
	if err != nil {
		return members.Result{}, err
	}
	cluster, err := manager.Wait(ctx, customer, "train")
	if err != nil {
		return members.Result{}, err
	}
	return members.ResultOf(cluster.Controller, "train"), nil
}

func TestADatabaseOutlastsAPowerCut(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1) // the same run IDs each time, so that the faults repeat
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 12*time.Hour) // in virtual time, so that a stuck test fails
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

		result, err := train(ctx, manager, "acme", fstest.MapFS{"train.py": {}}, t.TempDir())
		require.NoError(t, err)
		require.Equal(t, 4, result.Done)
	})
}
