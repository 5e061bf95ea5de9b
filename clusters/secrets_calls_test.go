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

// The hook creates the password of a cluster when it is first asked. It is safe only for different clusters at once.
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

func TestAVaultMayTakeOneRequestAtATimeForACluster(t *testing.T) {
	play(t, func(w *world) {
		var session sync.Mutex
		w.Config.Secrets = func(ctx context.Context, _ string, _ provisioning.NodeGroupID) (map[string]string, error) {
			if !session.TryLock() {
				return nil, errors.New("the session is busy")
			}
			defer session.Unlock()
			return nil, roundTrip(ctx, 20*time.Millisecond)
		}
		w.Start()
		w.Reach("a", manyGroups(5), 0)
	})
}

// Together, the calls take far longer than any limit of the manager.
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

// This is the remedy of the changelog for a slow vault.
func TestAHookThatKeepsItsAnswerForAFewSecondsMakesOneRequestForAllGroups(t *testing.T) {
	play(t, func(w *world) {
		var mu sync.Mutex
		var readAt time.Time
		w.Config.Secrets = func(ctx context.Context, _ string, _ provisioning.NodeGroupID) (map[string]string, error) {
			mu.Lock()
			isFresh := time.Since(readAt) < 5*time.Second
			mu.Unlock()
			if isFresh {
				return nil, nil
			}
			err := roundTrip(ctx, 2*time.Second)
			mu.Lock()
			defer mu.Unlock()
			readAt = time.Now()
			return nil, err
		}
		w.Start()
		began := time.Now()
		require.NoError(w.T, w.Put("a", manyGroups(20)))
		require.Less(w.T, time.Since(began), 3*time.Second)
	})
}
