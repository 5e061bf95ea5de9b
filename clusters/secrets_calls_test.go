// This file tests what a hook in Config.Secrets may rely on: which calls overlap, and how much time each has.

package clusters_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/clusterworld"
)

// roundTrip is a request to a vault.
func roundTrip(ctx context.Context, takes time.Duration) error {
	select {
	case <-time.After(takes):
	case <-ctx.Done():
	}
	return ctx.Err()
}

// manyGroups returns groups without machines, which are named g00, g01 and so on.
func manyGroups(n int) groups {
	all := make(groups)
	for i := range n {
		all[provisioning.NodeGroupID(fmt.Sprintf("g%02d", i))] = group(0, "app", plain)
	}
	return all
}

// The hook creates the password of a cluster when it is first asked. Two first calls at once would create two.
func TestTheGroupsOfAClusterGetThePasswordThatAHookCreates(t *testing.T) {
	play(t, func(w *world) {
		var vault sync.Map
		var created atomic.Int64
		w.Config.Secrets = func(ctx context.Context, cluster string, _ provisioning.NodeGroupID) (map[string]string, error) {
			password, exists := vault.Load(cluster)
			if err := roundTrip(ctx, 20*time.Millisecond); err != nil {
				return nil, err
			}
			if !exists {
				password = fmt.Sprint("password-", created.Add(1))
				vault.Store(cluster, password)
			}
			return map[string]string{"PW": password.(string)}, nil
		}
		w.Start()
		w.Reach("a", groups{"db": group(1, "db", quorum), "app": group(1, "app", clusterworld.Client)}, 2)
		require.Equal(w.T, "password-1", w.Started("db")[0].Env["PW"])
		require.Equal(w.T, "password-1", w.Started("app")[0].Env["PW"])
	})
}

func TestABatchOfJobsIsAcceptedInTimeThatGrowsLinearly(t *testing.T) {
	play(t, func(w *world) {
		const jobs, latency = 30, 200 * time.Millisecond
		w.Config.Secrets = func(ctx context.Context, _ string, _ provisioning.NodeGroupID) (map[string]string, error) {
			return nil, roundTrip(ctx, latency)
		}
		w.Start()
		w.Reach("a", groups{"db": group(0, "db", plain)}, 0)
		began := time.Now()
		for id, job := range manyGroups(jobs) {
			require.NoError(w.T, w.Update(w.T.Context(), "a", func(spec *clusters.Spec) error {
				spec.Groups[id] = job
				return nil
			}))
		}
		require.Less(w.T, time.Since(began), 3*jobs*latency)
	})
}

func TestTheErrorOfAnyGroupRefusesASpec(t *testing.T) {
	play(t, func(w *world) {
		sealed := errors.New("sealed")
		w.Config.Secrets = func(_ context.Context, _ string, id provisioning.NodeGroupID) (map[string]string, error) {
			if id >= "g02" {
				return nil, sealed
			}
			return nil, nil
		}
		w.Start()
		err := w.Put("a", manyGroups(5))
		require.ErrorIs(w.T, err, sealed)
		require.ErrorContains(w.T, err, `"g02"`)
	})
}

func TestAnUpdateOfOneGroupGivesAnotherItsRotatedSecret(t *testing.T) {
	play(t, func(w *world) {
		var rotations atomic.Int64
		w.Config.Secrets = func(context.Context, string, provisioning.NodeGroupID) (map[string]string, error) {
			return map[string]string{"PW": fmt.Sprint("password-", rotations.Load())}, nil
		}
		w.Start()
		w.Reach("a", groups{"app": group(1, "app", plain)}, 1)
		rotations.Add(1)
		require.NoError(w.T, w.Update(w.T.Context(), "a", func(spec *clusters.Spec) error {
			spec.Groups["job"] = group(0, "job", plain)
			return nil
		}))
		require.Equal(w.T, 1, w.Cloud.Remove("app-0"))
		time.Sleep(20 * time.Minute)
		require.Equal(w.T, "password-1", w.Started("app")[1].Env["PW"])
	})
}

// One after the other, the calls would take far longer than any limit of the manager.
func TestASlowVaultDoesNotLimitTheNumberOfGroups(t *testing.T) {
	play(t, func(w *world) {
		w.Config.Secrets = func(ctx context.Context, _ string, id provisioning.NodeGroupID) (map[string]string, error) {
			return map[string]string{"PW": "password of " + string(id)}, roundTrip(ctx, 9*time.Second)
		}
		all := manyGroups(20)
		all["last"] = group(1, "app", plain)
		w.Start()
		w.Reach("a", all, 1)

		w.Start()
		require.Equal(w.T, 1, w.Cloud.Remove("last-0"))
		time.Sleep(20 * time.Minute)
		starts := w.Started("app")
		require.Len(w.T, starts, 2, "a new process has read all secrets, and has replaced the machine")
		require.Equal(w.T, "password of last", starts[1].Env["PW"])
	})
}

func TestAVaultThatHangsRefusesASpecAfterOneTimeLimit(t *testing.T) {
	play(t, func(w *world) {
		w.Config.Secrets = func(ctx context.Context, _ string, _ provisioning.NodeGroupID) (map[string]string, error) {
			return nil, roundTrip(ctx, time.Hour)
		}
		w.Start()
		began := time.Now()
		require.ErrorIs(w.T, w.Put("a", manyGroups(20)), context.DeadlineExceeded)
		require.Equal(w.T, 10*time.Second, time.Since(began))
	})
}

// A group that goes does without its secrets, so the error of its call refuses nothing.
func TestAVaultThatHangsDelaysTheRemovalOfManyGroupsByOneTimeLimit(t *testing.T) {
	play(t, func(w *world) {
		var hangs atomic.Bool
		w.Config.Secrets = func(ctx context.Context, _ string, _ provisioning.NodeGroupID) (map[string]string, error) {
			if hangs.Load() {
				return nil, roundTrip(ctx, time.Hour)
			}
			return nil, nil
		}
		all := manyGroups(6)
		for id := range all {
			all[id] = group(1, "app", plain)
		}
		w.Start()
		w.Reach("a", all, 6)

		hangs.Store(true)
		began := time.Now()
		require.NoError(w.T, w.Put("a", nil))
		require.Less(w.T, time.Since(began), 11*time.Second)
	})
}

// The hook opens a session with the context of its first call, and uses it for the other groups.
func TestAHookMayKeepTheContextOfItsFirstCallForTheOthers(t *testing.T) {
	play(t, func(w *world) {
		var session context.Context
		w.Config.Secrets = func(ctx context.Context, _ string, id provisioning.NodeGroupID) (map[string]string, error) {
			if id == "g00" {
				session = ctx
			}
			return nil, roundTrip(session, time.Second)
		}
		w.Start()
		w.Reach("a", manyGroups(3), 0)
	})
}
