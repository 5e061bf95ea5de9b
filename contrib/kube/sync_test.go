package kube_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/metrics"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/contrib/kube/kubetest"
	"github.com/swactor/provisioning/fakebackend"
)

// gauge returns the sum of the samples of a metric. The registry is global, so its callers must not run in parallel.
func gauge(t *testing.T, name string) (sum float64) {
	t.Helper()
	families, err := metrics.Registry.Gather()
	require.NoError(t, err)
	for _, family := range families {
		if family.GetName() == name {
			for _, sample := range family.Metric {
				sum += sample.GetGauge().GetValue()
			}
			return sum
		}
	}
	require.Fail(t, "no such metric", name)
	return 0
}

func (s *site) notesOf(reason string) (notes []string) {
	for _, e := range s.Events() {
		if e.Reason == reason {
			notes = append(notes, e.Note)
		}
	}
	return notes
}

func TestAFleetGrowsAndShows(t *testing.T) {
	withEachKind(t, func(s *site) {
		s.edit("a", func(f *Fleet) { f.Spec.Count = 5 })
		time.Sleep(5 * time.Second)
		require.True(s.T, meta.IsStatusConditionTrue(s.get("a").Status.Conditions, kube.ConditionReconciling))

		status := s.expect("a", condition.Available, 5).Status
		require.EqualValues(s.T, 5, status.Replicas)
		require.EqualValues(s.T, 5, status.ReadyReplicas)
		require.True(s.T, meta.IsStatusConditionFalse(status.Conditions, kube.ConditionReconciling))
		require.True(s.T, meta.IsStatusConditionFalse(status.Conditions, kube.ConditionStalled))
		require.Len(s.T, s.notesOf("Available"), 2)
		require.Equal(s.T, 15.0, gauge(s.T, "provisioning_kube_machines"), "five each are desired, up and billed")
	})
}

func TestAnObjectNamesItsRunBeforeAMachineIsRented(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var s *site
		var creates atomic.Int32
		s = newWorld(t, plain, fakebackend.Config{OnCall: func(call fakebackend.Call) fakebackend.Outcome {
			if call.Kind == provisioning.CreateLease {
				creates.Add(1)
				f := s.get("a")
				if f.Annotations[kube.RunAnnotation] != string(call.Key.Run) || !slices.Contains(f.Finalizers, kube.Finalizer) {
					t.Errorf("a machine is rented for %v", f.ObjectMeta)
				}
			}
			return call.Outcome
		}}).newSite()
		s.create("a", plain)
		s.start()
		s.expect("a", kube.NewStore, 0)
		s.follow("a", "/confirm-new=")
		s.expect("a", condition.Available, 3)
		require.EqualValues(t, 3, creates.Load())
	})
}

func TestARefusedSpecShowsAndChangesNothing(t *testing.T) {
	t.Parallel()
	changes := map[string]func(*Fleet){
		"negative count": func(f *Fleet) { f.Spec.Count = -1 },
		"too large":      func(f *Fleet) { f.Spec.Command = strings.Repeat("x", 600<<10) },
		"another kind":   func(f *Fleet) { f.Spec.Quorum = false },
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			withFleet(t, database, func(s *site) {
				s.edit("a", change)
				refused := s.expect("a", kube.SpecRefused, 3)
				require.True(t, meta.IsStatusConditionTrue(refused.Status.Conditions, kube.ConditionStalled))
				require.Equal(t, []string{"kubectl -n team edit Fleet.example.com a"}, kubetest.Commands(s.Ready(refused).Message))
				require.Len(t, s.notesOf("SpecRefused"), 1)
				t.Log(s.Ready(refused).Message)

				s.edit("a", func(f *Fleet) { f.Spec = database })
				s.expect("a", condition.Available, 3)
				s.requireFirstMachines()
				require.EqualValues(t, 3, s.starts.Load())
			})
		})
	}
}

func TestAnObjectThatWasNeverAcceptedLeavesNothing(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		s.create("b", FleetSpec{Count: -1})
		require.Empty(t, s.expect("b", kube.SpecRefused, 3).Finalizers)
		s.delete("b")
		s.expectGone("b", 3)
	})
}

func TestASpecIsAdmittedOnceTheQuotaHasRoom(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		s.config.Clusters.Admit = func(_ context.Context, _ string, _ clusters.Spec, others map[string]clusters.Spec) error {
			if len(others) > 0 {
				return errors.New("the account is full")
			}
			return nil
		}
		s.replica.Stop()
		s.start()
		s.create("b", plain)
		require.Contains(t, s.Ready(s.expect("b", kube.SpecRefused, 3)).Message, "the account is full")
		s.delete("a")
		s.expect("b", condition.Available, 3)
	})
}

func TestAFailingHookStallsAFleetUntilItWorks(t *testing.T) {
	t.Parallel()
	withFleet(t, workers, func(s *site) {
		var works atomic.Bool
		s.config.Clusters.Secrets = func(_ context.Context, cluster string, _ provisioning.NodeGroupID) (map[string]string, error) {
			if cluster == "team_b" && !works.Load() {
				return nil, errors.New("the vault is sealed")
			}
			return nil, nil
		}
		s.replica.Stop()
		s.start()
		s.create("b", workers)
		b := s.expect("b", kube.Retrying, 3)
		require.True(t, meta.IsStatusConditionTrue(b.Status.Conditions, kube.ConditionStalled))
		require.Contains(t, s.Ready(b).Message, "the vault is sealed")
		works.Store(true)
		s.expect("b", condition.Available, 6)
	})
}

func TestLongNamesGetClustersOfTheirOwn(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		long := strings.Repeat("n", 252)
		s.create(long+"1", FleetSpec{Count: 1})
		s.create(long+"2", FleetSpec{Count: 2})
		s.expect(long+"1", condition.Available, 6)
	})
}

func TestAnOutdatedObjectChangesNothing(t *testing.T) {
	t.Parallel()
	withEachKind(t, func(s *site) {
		outdated := s.get("a")
		s.edit("a", func(f *Fleet) { f.Spec.Count = 5 })
		s.expect("a", condition.Available, 5)
		s.replica.Stop()
		s.start()
		time.Sleep(time.Minute)

		c, err := s.fleets.Sync(s.Context(), outdated, specOf(outdated))
		require.NoError(s.T, err)
		require.Zero(s.T, c)
		s.expect("a", condition.Available, 5)
		require.Zero(s.T, s.cloud.Destroyed("m-4"))
	})
}

func TestAChangeOfLeaderKeepsAFleetReady(t *testing.T) {
	t.Parallel()
	withEachKind(t, func(s *site) {
		first := s.replica
		second := s.start()
		first.Kill()
		for range 1000 {
			time.Sleep(300 * time.Millisecond)
			f := named("a")
			require.EqualValues(s.T, "True", s.Ready(f).Status, f.Status)
			require.EqualValues(s.T, 3, f.Status.ReadyReplicas)
		}
		require.True(s.T, second.IsLeader())
	})
}

func TestAnOutageOfTheAPIServerLosesNothing(t *testing.T) {
	withEachKind(t, func(s *site) {
		s.replica.SetCutOff(true)
		s.edit("a", func(f *Fleet) { f.Spec.Count = 5 })
		time.Sleep(3 * time.Hour)
		require.False(s.T, s.replica.IsLeader())
		require.Equal(s.T, 3, s.cloud.LiveTotal())
		require.Equal(s.T, 1.0, gauge(s.T, "provisioning_kube_obstacle"))

		c, err := s.fleets.Sync(s.Context(), s.get("a"), specOf(s.get("a")))
		require.ErrorIs(s.T, err, kubetest.ErrUnreachable)
		require.Equal(s.T, kube.NoLeader, c.Condition.Reason)
		require.Contains(s.T, c.Condition.Message, kubetest.ErrUnreachable.Error())

		s.replica.SetCutOff(false)
		s.expect("a", condition.Available, 5)
		s.requireFirstMachines()
	})
}

type otherKind struct{ Fleet }

func TestWrongSettingsAreRefused(t *testing.T) {
	t.Parallel()
	changes := map[string]func(*kube.Config){
		"no namespace": func(c *kube.Config) { c.Namespace = "" },
		"wrong name":   func(c *kube.Config) { c.Name = "My Fleets" },
		"no backend":   func(c *kube.Config) { c.Phonehome = nil },
		"two backends": func(c *kube.Config) { c.Clusters.Backend = fakebackend.New(fakebackend.Config{}) },
		"no provider":  func(c *kube.Config) { c.Phonehome.Provider = nil },
		"plain HTTP":   func(c *kube.Config) { c.Phonehome.URL = "http://operator.test/home" },
		"no URL":       func(c *kube.Config) { c.Phonehome.URL = "" },
		"a store":      func(c *kube.Config) { c.Clusters.Store = new(fakebackend.Store) },
		"short lease":  func(c *kube.Config) { c.Lease = 30 },
	}
	synctest.Test(t, func(t *testing.T) {
		s := newWorld(t, database, fakebackend.Config{}).newSite()
		s.Start(func(mgr manager.Manager) error {
			for name, change := range changes {
				config := s.config
				config.Phonehome = new(*config.Phonehome)
				change(&config)
				_, err := kube.New(mgr, new(Fleet), config)
				require.ErrorIs(t, err, provisioning.ErrInvalidConfig, name)
			}
			_, err := kube.New(mgr, new(otherKind), s.config)
			require.ErrorIs(t, err, provisioning.ErrInvalidConfig, "the scheme lacks the kind")
			return nil
		})

		s.start()
		_, err := s.fleets.Sync(t.Context(), new(otherKind), clusters.Spec{})
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
	})
}

func TestKindsThatWouldCollideInAManagerAreRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newWorld(t, database, fakebackend.Config{}).newSite()
		s.Start(func(mgr manager.Manager) error {
			agents := kube.Config{Namespace: "ops", Name: "agents", Clusters: s.config.Clusters}
			agents.Clusters.Backend = fakebackend.New(fakebackend.Config{})
			_, err := kube.New(mgr, new(Fleet), agents)
			require.NoError(t, err)
			_, err = kube.New(mgr, new(Fleet), agents)
			require.ErrorIs(t, err, provisioning.ErrInvalidConfig, "the name is taken")

			_, err = setUp(mgr, s.config)
			require.NoError(t, err)
			second := s.config
			second.Name = "caches"
			_, err = kube.New(mgr, new(Fleet), second)
			require.ErrorIs(t, err, provisioning.ErrInvalidConfig, "a second kind uses phonehome")
			return nil
		})
		s.Confirm(kube.Config{Namespace: "ops", Name: "agents"})
		s.Confirm(s.config)
		s.create("a", database)
		s.expect("a", condition.Available, 3)
	})
}

func TestTheStoreOfAnotherKindIsRefused(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		const kind = "provisioning.swactor.io/kind"
		require.Equal(t, "Fleet.example.com", s.secret("fleets-store").Annotations[kind])
		s.replica.Stop()
		s.Kubectl("kubectl -n ops annotate secret fleets-store " + kind + "=Cache.example.com")
		s.start()
		s.expectSoon("a", kube.NoLeader, 3)
		s.follow("a", "/kind=")
		s.expectSoon("a", condition.Available, 3)
	})
}
