// This file tests a store that is restored from a backup which is older than the machine of an attempt.

package leaving_test

import (
	"context"
	"iter"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// slowProvider delays each list, and each create for twice as long.
type slowProvider struct {
	fakebackend.Lister
	delay time.Duration
}

func (l slowProvider) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	time.Sleep(l.delay)
	return l.Lister.ListMachines(ctx, run)
}

func (l slowProvider) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	time.Sleep(2 * l.delay)
	return l.Lister.CreateLease(ctx, req)
}

// The backup is made while the create waits for quota, and the machine is rented later under the same key.
func TestATeardownOnABackupFromAQuotaWaitLeaksNoMachine(t *testing.T) {
	for name, row := range map[string]struct {
		runFor, listTakes time.Duration
		create            fakebackend.Outcome // how the first creates after the restore end
		want              error
	}{
		"the list comes first":             {runFor: time.Second, create: fakebackend.Refuse()},
		"the list comes during the create": {runFor: 20 * time.Second, listTakes: time.Second, create: fakebackend.Throttled()},
		"the teardown comes first":         {listTakes: time.Second, want: provisioning.ErrForgottenMachines},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cloud := fakebackend.New(fakebackend.Config{})
				cloud.Script("w-0", provisioning.CreateLease, fakebackend.Repeat(8, fakebackend.Quota())...)
				go cloud.Run(t.Context())
				open := func(backend provisioning.EffectBackend, store provisioning.Store) *provisioning.Controller {
					c, err := provisioning.NewController(provisioning.ControllerConfig{
						Backend: backend, Store: store, Logger: slog.New(slog.DiscardHandler),
						Shape: provisioning.ClusterShape{RunID: "lab", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}},
					})
					require.NoError(t, err)
					return c
				}
				store, backup := new(fakebackend.Store), new(fakebackend.Store)
				first := open(cloud, store)
				go first.Run(t.Context())
				time.Sleep(30 * time.Second)
				for record, err := range store.Load(t.Context()) {
					require.NoError(t, err)
					require.NoError(t, backup.Commit(t.Context(), []provisioning.Record{record}))
				}
				require.Zero(t, cloud.LiveTotal())
				require.NoError(t, first.WaitConverged(t.Context(), 0))
				time.Sleep(time.Hour)
				_, err := first.Close(t.Context())
				require.NoError(t, err)

				second := open(slowProvider{fakebackend.Lister{Backend: cloud}, row.listTakes}, backup)
				defer second.Close(context.Background())
				if row.runFor > 0 {
					cloud.Script("w-0", provisioning.CreateLease, fakebackend.Repeat(8, row.create)...)
					go second.Run(t.Context())
					time.Sleep(row.runFor)
				}
				require.ErrorIs(t, second.Teardown(t.Context()), row.want)
				if row.want == nil {
					require.Zero(t, cloud.LiveTotal())
				}
			})
		})
	}
}
