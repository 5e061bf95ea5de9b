package main

import (
	"context"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

// An earlier binary had other scripts, and knew neither images nor switchovers. Its databases get the present scripts in place,
// whether that is by a deploy, by a customer's request or by a restore.
func TestDatabasesOfAnEarlierBinaryKeepTheirMachines(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, s := t.Context(), simulateCustomers(t)
		etcd := &members.Program{Files: release(24 * time.Hour), Env: map[string]string{"ETCD_QUOTA_BACKEND_BYTES": "0"},
			Commands: members.Commands{Command: script("start"), Health: script("check"), Change: script("prune")}}
		earlier := clusters.Group{Machines: provisioning.NodeGroupSpec{Count: 3}, Members: members.Group{Membership: members.Quorum, Program: etcd}}
		require.NoError(t, os.MkdirAll(s.RecordDir, 0o700))
		for _, name := range []string{"a", "b", "c"} {
			require.NoError(t, s.Apply(ctx, name, clusters.Spec{Groups: clusters.Groups{"etcd": earlier}}))
			require.NoError(t, os.WriteFile(s.recordFile(name), fmt.Appendf(nil, `{"run":%q,"size":3,"quotaMB":0}`, s.runOf(name)), 0o600))
			must(s.Wait(ctx, name))
		}
		machines := s.cloud.Machines()
		s.restart()
		time.Sleep(2 * time.Minute)
		require.Equal(t, "aaabbbccc", s.withRelease(), "a new binary changes nothing by itself")

		require.NoError(t, s.PutDatabase(ctx, "a", Database{Size: 3}))
		require.NoError(t, s.Restore(ctx, "b"))
		soak, cancel := context.WithTimeout(ctx, 5*time.Minute) // the whole soak time would only cost CPU
		defer cancel()
		require.ErrorIs(t, s.Deploy(soak, scripts, []string{"c"}), context.DeadlineExceeded)
		require.Empty(t, s.withRelease())
		require.Equal(t, machines, s.cloud.Machines())
	})
}
