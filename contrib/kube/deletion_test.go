// These tests delete objects that may not have the right to take their machines along, or that must not leave them behind.

package kube_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/fakebackend"
)

// retain lets the fleet "a" go without its machines.
func (s *site) retain() {
	s.annotate("a", "deletion-policy=Retain")
	s.delete("a")
	time.Sleep(time.Minute)
}

// createDisposable creates the fleet "a" from a manifest that has the policy Delete.
func (s *site) createDisposable(spec FleetSpec) {
	f := named("a")
	f.Spec = spec
	f.Annotations = map[string]string{kube.DeletionPolicyAnnotation: "Delete"}
	require.NoError(s.T, s.Create(s.Context(), f))
}

func TestAnInvalidObjectDoesNotInheritARetainedDatabase(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.retain()
		s.createDisposable(workers)
		require.Empty(t, s.expectSoon("a", kube.SpecRefused, 3).Finalizers)
		s.delete("a")
		s.expectGone("a", 3)
	})
}

func TestAnObjectThatIsNotAdmittedCannotDeleteRetainedMachines(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		s.retain()
		s.config.Clusters.Admit = func(context.Context, string, clusters.Spec, map[string]clusters.Spec) error {
			return errors.New("the account is full")
		}
		s.restart()
		s.createDisposable(FleetSpec{Count: 5})
		s.expectSoon("a", kube.SpecRefused, 3)
		s.delete("a")
		s.expectSoon("a", kube.DeletionProtected, 3)
		s.follow("a", "=Delete")
		s.expectGone("a", 0)
	})
}

func TestThePolicyDeleteComesFromAManifestButNotFromABackup(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.annotate("a", "deletion-policy=Delete")
		backup := s.get("a")
		s.retain()
		s.Restore(backup)
		s.expectSoon("a", condition.Available, 3)
		require.Len(t, s.notesOf("PolicyDropped"), 1)
		s.delete("a")
		s.expectSoon("a", kube.DeletionProtected, 3)
		s.follow("a", "=Retain")
		time.Sleep(time.Minute)

		s.createDisposable(database)
		s.expectSoon("a", condition.Available, 3)
		s.delete("a")
		s.expectGone("a", 0)
	})
}

func TestADeletionThatOrphansKeepsTheMachines(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		// The API server adds this finalizer, and the garbage collector removes it before a leader can act.
		s.replica.SetCutOff(true)
		s.edit("a", func(f *Fleet) { f.Finalizers = append(f.Finalizers, metav1.FinalizerOrphanDependents) })
		s.delete("a")
		s.edit("a", func(f *Fleet) { f.Finalizers = []string{kube.Finalizer} })
		s.replica.SetCutOff(false)
		s.expectGone("a", 3)
	})
}

func TestRetainComesTooLateForADeletionThatHasBegun(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		s.cloud.Script("m-0", provisioning.DestroyLease, fakebackend.Repeat(1000, fakebackend.Rejected())...)
		s.delete("a")
		time.Sleep(time.Minute)
		s.annotate("a", "deletion-policy=Retain")
		time.Sleep(time.Minute)
		require.Contains(t, s.Ready(s.get("a")).Message, "cannot be taken back")
		require.Len(t, s.notesOf("RetainTooLate"), 1)

		s.follow("a", "=Abandon")
		s.expectGone("a", 1)
	})
}

func TestACopyWithoutItsSecretsStoresNoDeletion(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(production *site) {
		s := production.newSite()
		isSealed := s.sealSecrets()
		s.Restore(append(production.Secrets("ops"), production.get("a"))...)
		s.start()
		s.delete("a")
		s.expectSoon("a", kube.DeletionProtected, 3)
		s.follow("a", "=Delete")
		require.Contains(t, s.Ready(s.expectSoon("a", kube.Unclaimed, 3)).Message, "the vault is sealed")
		s.follow("a", "=Retain")
		time.Sleep(time.Minute)

		isSealed.Store(false)
		production.replica.Kill()
		s.create("a", database)
		s.moveHere()
		s.expect("a", condition.Available, 3)
		s.requireFirstMachines()
	})
}

func TestAClusterWithoutItsSecretsCanBeDeleted(t *testing.T) {
	t.Parallel()
	t.Run("original", func(t *testing.T) {
		withFleet(t, database, func(s *site) {
			s.sealSecrets()
			s.restart()
			s.annotate("a", "pause=now")
			s.erase("a")
		})
	})
	t.Run("restored", func(t *testing.T) {
		withFleet(t, workers, func(s *site) {
			s.sealSecrets()
			s.restoreSecrets(s.Secrets("ops"))
			s.delete("a")
			s.expectSoon("a", kube.Unclaimed, 3)
			s.follow("a", "/claim=")
			s.expectGone("a", 0)
		})
	})
}

func TestARestoredObjectIsNotReleasedWhileItsMachinesReport(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(old *site) {
		old.replica.Kill()
		s := old.newSite()
		s.moveHere()
		s.Restore(old.secret("fleets-identity"), old.get("a"))
		s.start()
		time.Sleep(time.Minute)
		s.delete("a")
		s.Confirm(s.config)
		s.expectSoon("a", kube.DeletionProtected, 3)
		s.follow("a", "=Delete")
		s.expectGone("a", 0)
	})
}

func TestAnEmptyListDoesNotReleaseAnObjectWhoseMachinesReport(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.replica.Stop()
		s.deleteSecret("fleets-store")
		s.useOtherAccount()
		s.install()
		require.Contains(t, s.Ready(s.expectSoon("a", kube.NotAdoptable, 3)).Message, "report to this operator")

		s.restart() // A new leader has not heard the machines yet.
		s.delete("a")
		s.expectSoon("a", kube.NotAdoptable, 3)
		s.follow("a", "=Retain")
		s.expectGone("a", 3)
	})
}
