package defaults_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
)

// otherAccount is the provider under credentials that know none of the machines.
type otherAccount struct{ fakebackend.Lister }

func (a otherAccount) LookupEndpoint(context.Context, provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return provisioning.LookupEndpointResult{}, provisioning.LeaseLost(errors.New("no such machine"))
}

// The new process has heard from no machine when its first list ends.
func TestTheCredentialsOfAnotherAccountLeakNothing(t *testing.T) {
	for name, groups := range map[string]clusters.Groups{
		"one server":              oneServer(),
		"a database with clients": {"db": servers(3, "v1", clusterworld.Quorum), "web": servers(2, "v1", needs("db"))},
	} {
		for _, deletes := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				play(t, func(t *testing.T, w *world) {
					w.begin(groups)
					machines := w.Cloud.LiveTotal()
					other := fakebackend.New(fakebackend.Config{})
					w.Provider = otherAccount{fakebackend.Lister{Backend: other}}
					w.Start()
					if deletes {
						require.NoError(t, w.Delete(w.Process, "c"))
					}
					time.Sleep(90 * time.Minute)
					c := w.cluster()
					assert.Len(t, c.Controller.Billed(), machines)
					assert.Zero(t, other.LiveTotal())
					assert.Equal(t, condition.ProviderRefuses, c.Condition.Reason)
					assert.Contains(t, c.Condition.Message, "the credentials are probably those of another account")

					w.Provider = w.Machines
					w.Start()
					w.DeleteAll()
				})
			})
		}
	}
}

// The create of an earlier leader arrives when the next one has deleted the cluster already.
func TestADeletionAfterATakeoverLeaksNoMachine(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		play(t, func(t *testing.T, w *world) {
			w.begin(oneServer())
			late := provisioning.CreateLeaseRequest{Key: provisioning.ExternalKey{Run: w.cluster().RunID, Node: "web-1", Attempt: 2}}
			w.Start()
			require.NoError(t, w.Delete(w.Process, "c"))
			_, err := w.Await("c")
			require.ErrorIs(t, err, clusters.ErrNotFound)
			require.NoError(t, w.Put("c", oneServer()), "the name is free")
			err = w.Adopt(w.Process, "other", late.Key.Run, clusters.Spec{Groups: oneServer()})
			require.ErrorIs(t, err, clusters.ErrNotAdoptable)
			require.ErrorIs(t, err, clusters.ErrNotFound)

			time.Sleep(5 * time.Minute)
			if restarts {
				w.Start()
			}
			_, err = w.Cloud.CreateLease(t.Context(), late)
			require.NoError(t, err)
			time.Sleep(2 * time.Minute)
			assert.False(t, w.exists(late.Key))
			assert.Equal(t, 1, w.Cloud.LiveTotal())

			time.Sleep(10 * time.Minute)
			assert.Empty(t, w.Keys("archive/late/"))
		})
	}
}

func TestASpecWithNilGroupsRemovesNothing(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(oneServer())
		err := w.Apply(w.Process, "c", clusters.Spec{})
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		assert.ErrorContains(t, err, "write Groups{}, or call Delete")
		time.Sleep(10 * time.Minute)
		assert.Equal(t, 1, w.Cloud.LiveTotal())

		require.NoError(t, w.Apply(w.Process, "c", clusters.Spec{Groups: clusters.Groups{}}))
		time.Sleep(10 * time.Minute)
		assert.Zero(t, w.Cloud.LiveTotal())
	})
}

func TestAMachineThatFreezesRightAfterItsBootIsReplaced(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		w.Reach("c", oneServer(), 1)
		first := w.keyOf("web-0")
		w.Cut(func(key provisioning.ExternalKey) bool { return key == first })
		time.Sleep(20 * time.Minute)
		assert.Equal(t, 2, w.Cloud.Created(fakebackend.InRun(first.Run, "web-0"))+w.Cloud.Created(fakebackend.InRun(first.Run, "web-1")))
	})
}
