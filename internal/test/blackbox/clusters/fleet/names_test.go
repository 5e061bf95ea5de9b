// This file shows that the name of a cluster is no proof of ownership: whoever applies a name gets a new run.

package fleet

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

// The staging service has the settings and the account of production, and an empty store of its own.
func TestAStagingServiceLeavesProductionAlone(t *testing.T) {
	verify.Slow(t)
	for name, groups := range map[string]clusters.Groups{"database": database(3), "web": web(3)} {
		for then, deletes := range map[string]bool{"applies": false, "deletes": true} {
			t.Run(name+"/"+then, func(t *testing.T) {
				play(t, func(t *testing.T, w world) {
					w.Start()
					w.reach(groups, "acme")
					production := w.billed("acme")

					backend, err := phonehome.New(w.Provider, clusterworld.Home)
					require.NoError(t, err)
					ctx, stop := context.WithCancel(t.Context())
					staging, err := clusters.Open(ctx, clusters.Config{Backend: backend, Store: new(fakebackend.Store)})
					require.NoError(t, err)
					ended := make(chan error)
					go func() { ended <- staging.Run(ctx) }()
					defer func() { stop(); require.NoError(t, <-ended) }()

					require.NoError(t, staging.Apply(ctx, "acme", clusters.Spec{Groups: groups}))
					time.Sleep(2 * time.Minute)
					require.Equal(t, 6, w.Cloud.LiveTotal())
					if deletes {
						require.NoError(t, staging.Delete(ctx, "acme"))
					}
					time.Sleep(100 * time.Minute)
					require.Equal(t, 3, w.survivors(production))
				})
			})
		}
	}
}

// After a restore, the name of a database looks free, and a second customer takes it.
func TestAReusedNameGetsNoForgottenMachine(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		groups  clusters.Groups
		after   time.Duration
		deletes bool // otherwise he resumes the cluster
	}{
		"resume":              {database(3), 10 * time.Minute, false},
		"delete":              {database(3), 10 * time.Minute, true},
		"delete at once":      {database(3), 0, true},
		"delete other groups": {web(1), 10 * time.Minute, true},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.Start()
				w.reach(nil, "other")
				backup := w.Backup()
				w.reach(database(3), "shop")
				forgotten := w.billed("shop")
				w.Restore(backup)
				w.Cut(func(key provisioning.ExternalKey) bool { return forgotten[key] }) // or the name would be refused
				time.Sleep(3 * time.Minute)

				require.NoError(t, w.Put("shop", c.groups))
				w.Cut(nil)
				time.Sleep(c.after)
				if c.deletes {
					w.remove("shop")
				} else {
					require.NoError(t, w.get("shop").Controller.Resume(w.Process))
				}
				time.Sleep(time.Hour)
				require.Equal(t, 3, w.survivors(forgotten))
				if !c.deletes {
					require.Zero(t, w.countUp(nil, "shop"), "it neither gets the forgotten members, nor founds a database beside them")
					require.Equal(t, condition.ForgottenRun, w.get("shop").Condition.Reason)
				}
			})
		})
	}
}

func TestReclaimOfALostRunSparesTheNewClusterOfItsName(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(web(3), "acme")
		lost := w.get("acme").RunID
		w.Restore(nil)
		time.Sleep(time.Minute)
		w.reach(web(3), "acme")
		present := w.billed("acme")
		require.NoError(t, provisioning.Reclaim(t.Context(), w.Config.Backend, lost))
		require.Equal(t, 3, w.survivors(present))
		require.Equal(t, 3, w.Cloud.LiveTotal())
	})
}

// remembering refuses the token of a destroyed machine, as EC2 does.
type remembering struct {
	phonehome.Provider
	cloud *fakebackend.Backend
}

func (p remembering) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if p.cloud.DestroyedKey(req.Key) > 0 {
		return provisioning.CreateLeaseResult{}, provisioning.LeaseLost(errors.New("the machine of this token was terminated"))
	}
	return p.Provider.CreateLease(ctx, req)
}

// A test harness begins each time with an empty store, and deletes its cluster at the end.
func TestAForgottenDeletionRepeatsNoCredential(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Provider = remembering{w.Provider, w.Cloud}
		const rounds, size = 9, 3
		credentials := make(map[string]bool)
		for range rounds {
			w.Restore(nil)
			require.Less(t, w.reach(web(size), "ci"), 2*time.Minute)
			for key := range w.billed("ci") {
				require.LessOrEqual(t, int(key.Attempt), size, "no token was refused")
				credentials[clusterworld.Home.Credential(key)] = true
			}
			w.remove("ci")
		}
		require.Len(t, credentials, rounds*size)
	})
}

func TestAForgottenDeletionSharesNoOutputs(t *testing.T) {
	dir := t.TempDir()
	play(t, func(t *testing.T, w world) {
		for range 2 {
			w.Restore(nil)
			w.reach(clusters.Groups{"g": clusterworld.Group(1, "export", members.Group{Task: &members.Task{MaxDuration: -1, Outputs: dir}})}, "job")
			w.remove("job")
		}
		jobs := w.Started("export")
		require.Len(t, jobs, 2)
		require.NotEqual(t, jobs[0].Key.Run, jobs[1].Key.Run)
		for _, job := range jobs {
			result, err := os.ReadFile(filepath.Join(dir, string(job.Key.Run), "g/latest/0/result"))
			require.NoError(t, err)
			require.EqualValues(t, job.Key.Run, result)
		}
	})
}

func TestDeletedNamesLeaveNoRecord(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(nil, numbered(200)...)
		require.NotEmpty(t, w.Keys(""))
		w.DeleteAll()
	})
}
