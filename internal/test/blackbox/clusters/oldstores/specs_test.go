package oldstores_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"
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

// storeAsB6ea7df5 rewrites the entry of a cluster as that release stores it: with an Edition, and without an empty SetupInputs.
func storeAsB6ea7df5(t *testing.T, store provisioning.Store, cluster string) {
	for record, err := range store.Load(t.Context()) {
		require.NoError(t, err)
		if record.Key != "cluster/"+cluster+"/spec" {
			continue
		}
		text := record.Value[:len(record.Value)-crc32.Size]
		require.Contains(t, string(text), `,"SetupInputs":[]`)
		require.Contains(t, string(text), `"Program":`)
		text = bytes.ReplaceAll(text, []byte(`,"SetupInputs":[]`), nil)
		text = bytes.ReplaceAll(text, []byte(`"Program":`), []byte(`"Edition":0,"Program":`))
		record.Value = binary.BigEndian.AppendUint32(text, crc32.ChecksumIEEE(text))
		defer func() { require.NoError(t, store.Commit(t.Context(), []provisioning.Record{record})) }()
	}
}

// The user has followed the changelog's step before the upgrade, and rotates a secret after it.
func TestAStoredSpecKeepsItsSetupRule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var setups, starts atomic.Int32
		var handler atomic.Pointer[http.Handler]
		home := phonehome.Config{URL: "https://service.test/home", Secret: []byte("k3Jx9QmZ2vLp8RtY5wNc7HbD4sFg6AeU1oIyTqWzXnMr0VjB")}
		machines := memberstest.New(memberstest.Config{Cloud: fakebackend.New(fakebackend.Config{DistinctAddresses: true}), Home: home,
			Exec: func(ctx context.Context, p *memberstest.Process) int {
				if p.Args[0] == "initialize-data" {
					setups.Add(1)
					return 0
				}
				starts.Add(1)
				<-ctx.Done()
				return 0
			}})
		defer machines.Close()
		machines.Connect(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { (*handler.Load()).ServeHTTP(w, r) }))
		store := new(fakebackend.Store)
		process := func(token string, work func(*clusters.Manager)) {
			backend, err := phonehome.New(machines, home)
			require.NoError(t, err)
			manager, err := clusters.Open(t.Context(), clusters.Config{Backend: backend, Store: store, Logger: slog.New(slog.DiscardHandler),
				Secrets: func(context.Context, string, provisioning.NodeGroupID) (map[string]string, error) {
					return map[string]string{"TOKEN": token}, nil
				}})
			require.NoError(t, err)
			handler.Store(new(manager.Handler(backend)))
			ctx, stop := context.WithCancel(t.Context())
			stopped := make(chan error)
			go func() { stopped <- manager.Run(ctx) }()
			defer func() { stop(); <-stopped }()
			time.Sleep(time.Minute)
			work(manager)
			time.Sleep(3 * time.Minute)
		}

		process("the-first-token", func(manager *clusters.Manager) {
			program := &members.Program{Command: []string{"serve"}, Setup: []string{"initialize-data"}, SetupInputs: []string{}}
			require.NoError(t, manager.Apply(t.Context(), "shop", clusters.Spec{Groups: clusters.Groups{"cache": {
				Machines: provisioning.NodeGroupSpec{Count: 1}, Members: members.Group{Program: program},
			}}}))
		})
		storeAsB6ea7df5(t, store, "shop")
		process("the-first-token", func(*clusters.Manager) {})
		require.EqualValues(t, 1, setups.Load())

		process("the-second-token", func(manager *clusters.Manager) {
			cluster, err := manager.Get("shop")
			require.NoError(t, err)
			require.NoError(t, manager.Apply(t.Context(), "shop", cluster.Spec))
			require.NoError(t, members.Restart(t.Context(), cluster.Controller, "cache"))
		})
		require.EqualValues(t, 2, starts.Load())
		require.EqualValues(t, 1, setups.Load(), "the setup has run again, and has erased the data")
	})
}
