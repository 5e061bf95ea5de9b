// These tests lose, copy and restore objects and stores, and follow the commands that the conditions show.

package kube_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/contrib/kube"
)

// resumeAfterAdoption ends the pause of the fleet "a". The members of a quorum stay, and other machines are replaced.
func (s *site) resumeAfterAdoption() {
	s.Helper()
	s.expect("a", condition.StoreOutdated, 3)
	s.requireFirstMachines()
	s.follow("a", "/resume=")
	if !s.spec.Quorum {
		s.expect("a", condition.Available, 3)
		return
	}
	s.expect("a", condition.Presumed, 3)
	s.requireFirstMachines()
}

// restoreSecrets replaces the Secrets with those of a backup, and restarts the operator.
func (s *site) restoreSecrets(backup []client.Object) {
	s.replica.Stop()
	for _, secret := range s.Secrets("ops") {
		s.deleteSecret(secret.GetName())
	}
	s.Restore(backup...)
	s.start()
}

func TestADeletedDatabaseWaitsForAPolicy(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.delete("a")
		s.expect("a", kube.DeletionProtected, 3)
		s.annotate("a", "deletion-policy=delete")
		s.expect("a", kube.DeletionProtected, 3)
		s.requireFirstMachines()

		s.follow("a", "=Delete")
		s.expectGone("a", 0)
	})
}

func TestARetainedDatabaseGoesToANewObjectFromGit(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.delete("a")
		s.expect("a", kube.DeletionProtected, 3)
		s.follow("a", "=Retain")
		s.expectGone("a", 3)

		s.create("a", database)
		require.Contains(t, s.expect("a", condition.Available, 3).Finalizers, kube.Finalizer)
		s.requireFirstMachines()
	})
}

func TestAnEditBeforeTheDeletionDoesNotLiftTheProtection(t *testing.T) {
	t.Parallel()
	for name, spec := range map[string]FleetSpec{"no quorum": workers, "no members": {Command: "db", Quorum: true}} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, database, func(s *site) {
				s.edit("a", func(f *Fleet) { f.Spec = spec })
				time.Sleep(time.Minute)
				s.delete("a")
				s.expect("a", kube.DeletionProtected, 3)
			})
		})
	}
}

func TestAFleetWithoutDataGoesAtOnce(t *testing.T) {
	t.Parallel()
	for name, spec := range map[string]FleetSpec{"plain": plain, "program": workers, "empty quorum": {Command: "db", Quorum: true}} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, spec, func(s *site) {
				s.delete("a")
				s.expectGone("a", 0)
			})
		})
	}
}

func TestARemovedFinalizerKeepsTheMachines(t *testing.T) {
	withEachKind(t, func(s *site) {
		s.edit("a", func(f *Fleet) { f.Finalizers = nil })
		s.replica.Stop()
		s.start()
		require.Empty(s.T, s.expect("a", condition.Available, 3).Finalizers)
		s.follow("a", "/owner-")
		require.Contains(s.T, s.expect("a", condition.Available, 3).Finalizers, kube.Finalizer)

		s.edit("a", func(f *Fleet) { f.Finalizers = nil })
		time.Sleep(time.Minute)
		s.delete("a")
		s.expectGone("a", 3)
		require.Equal(s.T, 1.0, gauge(s.T, "provisioning_kube_clusters_without_object"))

		s.create("a", s.spec)
		s.expect("a", condition.Available, 3)
		s.requireFirstMachines()
		require.Zero(s.T, gauge(s.T, "provisioning_kube_clusters_without_object"))
	})
}

func TestAWipedStoreRentsNothingTwice(t *testing.T) {
	t.Parallel()
	withEachKind(t, func(s *site) {
		s.start()
		s.deleteSecret("fleets-store")
		s.expect("a", kube.NewStore, 3)
		s.follow("a", "/confirm-new=")
		s.resumeAfterAdoption()
		s.annotate("a", "deletion-policy=Delete")
		s.delete("a")
		s.expectGone("a", 0)
	})
}

func TestADeletionAfterAWipeFindsTheMachines(t *testing.T) {
	t.Parallel()
	withEachKind(t, func(s *site) {
		s.replica.Stop()
		s.deleteSecret("fleets-store")
		s.delete("a")
		s.install()
		if s.spec.Quorum {
			s.expect("a", kube.DeletionProtected, 3)
			s.follow("a", "=Delete")
		}
		s.expectGone("a", 0)
	})
}

func TestADatabaseOutlastsTheLossOfTheOperatorsNamespace(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		identity := s.secret("fleets-identity")
		s.replica.Kill()
		for _, secret := range s.Secrets("ops") {
			s.deleteSecret(secret.GetName())
		}
		s.install()
		s.expect("a", kube.NotAdoptable, 3)

		s.deleteSecret("fleets-identity")
		s.Restore(identity)
		s.replica.Stop()
		s.start()
		s.resumeAfterAdoption()
	})
}

func TestALostIdentityIsNotReplaced(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		identity := s.secret("fleets-identity")
		s.replica.Stop()
		s.deleteSecret("fleets-identity")
		s.start()
		s.expect("a", kube.IdentityLost, 3)
		require.Less(t, len(s.Secrets("ops")), 5, "the tries to lead leave no Secrets behind")
		s.Restore(identity)
		s.expect("a", condition.Available, 3)
		s.requireFirstMachines()
	})
}

func TestThePolicyOfAnotherRunErasesNoDatabase(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.annotate("a", "deletion-policy=Delete")
		s.annotate("a", "run=run-other")
		s.delete("a")
		s.expect("a", kube.OtherRun, 3)
		s.follow("a", "/run-")
		s.expect("a", kube.DeletionProtected, 3)
	})
}

func TestADamagedStoreIsReplacedOnRequest(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.replica.Stop()
		head := s.secret("fleets-store")
		head.Data["log"] = []byte("garbage")
		require.NoError(t, s.Update(t.Context(), head))
		s.start()
		s.expect("a", kube.StoreUnreadable, 3)
		s.follow("a", "delete secret")
		s.expect("a", kube.NewStore, 3)
		s.follow("a", "/confirm-new=")
		s.resumeAfterAdoption()
	})
}

func TestADatabaseIsFoundAfterARebuildFromGit(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(old *site) {
		old.replica.Kill()
		s := old.newSite()
		s.moveHere()
		s.Restore(old.secret("fleets-identity"))
		s.create("a", database)
		s.start()
		s.expect("a", kube.NewStore, 3)
		s.follow("a", "/confirm-new=")
		s.resumeAfterAdoption()
	})
}

func TestWithoutPhonehomeOnlyAPersonGivesARunToACopy(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(old *site) {
		old.replica.Kill()
		s := old.newSite()
		s.Restore(old.get("a"))
		s.install()
		s.expect("a", kube.Unproven, 3)
		s.follow("a", "/owner=")
		s.resumeAfterAdoption()
	})
}

func TestARestoreIntoANewClusterKeepsADatabase(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(old *site) {
		old.replica.Kill()
		s := old.newSite()
		s.moveHere()
		s.Restore(old.Secrets("ops")...)
		s.start()
		time.Sleep(time.Hour) // The objects may come much later than the store.
		s.Restore(old.get("a"))
		s.expect("a", condition.Available, 3)
		s.requireFirstMachines()
	})
}

func TestAnOldBackupDoesNotShrinkAFleet(t *testing.T) {
	t.Parallel()
	withEachKind(t, func(old *site) {
		backup := old.Secrets("ops")
		old.edit("a", func(f *Fleet) { f.Spec.Count = 5 })
		latest := old.expect("a", condition.Available, 5)
		old.replica.Kill()

		s := old.newSite()
		s.moveHere()
		s.Restore(backup...)
		s.start()
		time.Sleep(time.Hour)
		s.Restore(latest)
		s.expect("a", condition.StoreOutdated, 5)
		require.Zero(s.T, s.cloud.Destroyed("m-4"))

		if !s.spec.Quorum { // Its machines report to nobody.
			s.follow("a", "/claim=")
			time.Sleep(settleTime)
		}
		s.follow("a", "/resume=")
		time.Sleep(settleTime)
		require.EqualValues(s.T, "True", s.Ready(named("a")).Status)
		require.Equal(s.T, 5, s.cloud.LiveTotal())
		s.requireFirstMachines()
	})
}

// The copy even has the identity, a policy that allows the deletion, and the answers that production once gave.
func TestAFullCopyInASecondClusterCannotHurtTheOriginal(t *testing.T) {
	t.Parallel()
	withEachKind(t, func(production *site) {
		production.annotate("a", "deletion-policy=Delete")
		copied := production.get("a")
		copied.Spec.Count = 1
		for _, action := range []string{"claim", "resume"} {
			copied.Annotations["provisioning.swactor.io/"+action] = string(production.secret("fleets-store").UID)
		}

		staging := production.newSite()
		staging.Restore(append(production.Secrets("ops"), copied)...)
		staging.start()
		staging.expect("a", condition.StoreOutdated, 3)
		staging.annotate("a", "claim="+string(production.secret("fleets-store").UID))
		staging.annotate("a", "deletion-policy=Delete")
		staging.delete("a")
		staging.expect("a", kube.Unclaimed, 3)
		staging.follow("a", "=Retain")
		staging.expectGone("a", 3)

		production.expect("a", condition.Available, 3)
		production.requireFirstMachines()
	})
}

func TestAClaimLetsARestoredStoreDelete(t *testing.T) {
	t.Parallel()
	withEachKind(t, func(old *site) {
		old.replica.Kill()
		s := old.newSite()
		s.Restore(append(old.Secrets("ops"), old.get("a"))...)
		s.start()
		time.Sleep(time.Minute)
		s.annotate("a", "deletion-policy=Delete")
		s.delete("a")
		s.expect("a", kube.Unclaimed, 3)
		s.follow("a", "/claim=")
		s.expectGone("a", 0)
	})
}

func TestACopyOfAnObjectCannotHurtTheOriginal(t *testing.T) {
	t.Parallel()
	withEachKind(t, func(production *site) {
		production.annotate("a", "deletion-policy=Delete")
		staging := production.newSite()
		reason := kube.Unproven
		if production.spec.Quorum {
			staging.Restore(production.secret("fleets-identity"))
			reason = kube.NotAdoptable
		}
		staging.install()
		staging.Restore(production.get("a"))
		staging.expect("a", reason, 3)
		staging.delete("a")
		staging.expectGone("a", 3)

		renamed := production.get("a")
		renamed.Name = "b"
		production.Restore(renamed)
		production.expect("b", reason, 3)
		production.delete("b")
		production.expectGone("b", 3)

		production.expect("a", condition.Available, 3)
		production.requireFirstMachines()
	})
}

func TestARestoredObjectOfADeletedDatabaseFoundsNothing(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		backup := s.get("a")
		s.annotate("a", "deletion-policy=Delete")
		s.delete("a")
		s.expectGone("a", 0)
		s.Restore(backup)
		s.expect("a", kube.MachinesGone, 0)
		s.follow("a", "/run-")
		s.expect("a", condition.Available, 3)
	})
}

func TestAnObjectThatNamesAnotherRunWaitsForAChoice(t *testing.T) {
	t.Parallel()
	withEachKind(t, func(s *site) {
		s.annotate("a", "run=run-other")
		s.expect("a", kube.OtherRun, 3)
		s.follow("a", "/run-")
		s.expect("a", condition.Available, 3)
		s.requireFirstMachines()
	})
}

// A person confirms a new store while all members are cut off, and the object has lost its run. So a second run begins.
func TestAForgottenRunIsAdoptedOrReclaimed(t *testing.T) {
	t.Parallel()
	rentTwice := func(s *site) {
		s.replica.Kill()
		s.deleteSecret("fleets-store")
		s.annotate("a", "run-")
		for _, machine := range s.cloud.Machines() {
			s.machines.SetSilent(machine.Key, true)
		}
		s.install()
		s.expect("a", condition.Available, 6)
		for _, machine := range s.cloud.Machines() {
			s.machines.SetSilent(machine.Key, false)
		}
		s.expect("a", condition.ForgottenRun, 6)
	}
	t.Run("adopt", func(t *testing.T) {
		withFleet(t, database, func(s *site) {
			run := s.get("a").Annotations[kube.RunAnnotation]
			rentTwice(s)
			s.follow("a", "/adopt=")
			s.expect("a", condition.StoreOutdated, 3)
			for _, machine := range s.cloud.Machines() {
				require.EqualValues(t, run, machine.Key.Run)
			}
		})
	})
	t.Run("reclaim", func(t *testing.T) {
		withFleet(t, database, func(s *site) {
			rentTwice(s)
			s.follow("a", "/reclaim=")
			s.expect("a", condition.Available, 3)
		})
	})
}

func TestAnOldBackupMakesRoomForALaterRunOfTheSameName(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(old *site) {
		backup := old.Secrets("ops")
		old.annotate("a", "deletion-policy=Delete")
		old.delete("a")
		old.expectGone("a", 0)
		old.create("a", database)
		latest := old.expect("a", condition.Available, 3)
		old.replica.Kill()

		s := old.newSite()
		s.moveHere()
		s.Restore(append(backup, latest)...)
		s.start()
		s.expect("a", kube.OtherRun, 3)
		s.follow("a", "/claim=")
		s.expect("a", kube.OtherRun, 3)
		s.follow("a", "/adopt=")
		s.expect("a", condition.StoreOutdated, 3)
		s.follow("a", "/resume=")
		s.expect("a", condition.Presumed, 3)
		require.EqualValues(t, 6, s.founders.Load(), "each of the two databases was founded once")
	})
}

func TestTheLeaderPutsADeletedIdentityBack(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		identity := s.secret("fleets-identity").Data
		s.deleteSecret("fleets-identity")
		time.Sleep(2 * time.Minute)
		require.Equal(t, identity, s.secret("fleets-identity").Data)

		s.deleteSecret("fleets-identity")
		s.restart()
		s.expectSoon("a", condition.Available, 3)
		require.Equal(t, identity, s.secret("fleets-identity").Data)
	})
}

func TestAStoreThatGoesBackInPlaceRentsNothing(t *testing.T) {
	t.Parallel()
	for name, isStopped := range map[string]bool{"under a leader": false, "while the operator is stopped": true} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, plain, func(s *site) {
				backup := s.secret("fleets-store").Data
				s.erase("a")
				if isStopped {
					s.replica.Stop()
				}
				head := s.secret("fleets-store")
				head.Data = backup
				require.NoError(t, s.Update(t.Context(), head))
				if isStopped {
					s.start()
				}
				s.expectGone("a", 0)
				require.True(t, s.replica.IsLeader())
			})
		})
	}
}

func TestARestoredDatabaseWithoutMachinesIsDiscardedOnRequest(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		backup := s.Secrets("ops")
		s.erase("a")
		s.restoreSecrets(backup)
		s.create("a", database)
		s.expectAfter(2*settleTime, "a", kube.MachinesGone, 0) // One empty list proves nothing.
		s.annotate("a", "resume="+string(s.secret("fleets-store").UID))
		s.expectSoon("a", kube.MachinesGone, 0)
		require.Len(t, s.notesOf("ActionRefused"), 1)

		s.follow("a", "/discard=")
		s.expect("a", condition.Available, 3)
		require.EqualValues(t, 6, s.founders.Load(), "each of the two databases was founded once")
	})
}

func TestARestoredDatabaseThatReportsIsNotDiscarded(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.useOtherAccount()
		s.restoreSecrets(s.Secrets("ops"))
		time.Sleep(5 * time.Minute)
		s.annotate("a", "discard="+s.get("a").Annotations[kube.RunAnnotation])
		s.expectSoon("a", condition.StoreOutdated, 3)
		require.Len(t, s.notesOf("ActionRefused"), 1)
		s.requireFirstMachines()
	})
}

func TestALateLoadBalancerFoundsNoSecondDatabase(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(old *site) {
		old.replica.Kill()
		old.machines.Connect(nil)
		s := old.newSite()
		s.Restore(old.secret("fleets-identity"))
		s.create("a", database)
		s.install()
		time.Sleep(4 * time.Minute)
		s.moveHere()
		s.expectSoon("a", condition.ForgottenRun, 6)
		require.EqualValues(t, 3, s.founders.Load())
	})
}

func TestAHeldClusterShowsTheRemedyOfItsPresentHold(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(old *site) {
		backup := old.Secrets("ops")
		old.edit("a", func(f *Fleet) { f.Spec.Count = 5 })
		latest := old.expect("a", condition.Available, 5)
		old.replica.Kill()

		s := old.newSite()
		s.Restore(append(backup, latest)...)
		s.start()
		require.Contains(t, s.Ready(s.expect("a", condition.StoreOutdated, 5)).Message, "/claim=")
		s.moveHere()
		require.Contains(t, s.Ready(s.expectSoon("a", condition.StoreOutdated, 5)).Message, "/resume=")
	})
}

func TestMachinesThatBelongToNoQuorumAreGivenUpOnRequest(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.replica.Stop()
		s.deleteSecret("fleets-store")
		former := provisioning.ExternalKey{Run: s.cloud.Machines()[0].Key.Run, Node: "former-0", Attempt: 9}
		s.cloud.Add(former) // It is off, so it cannot say whether it has data.
		s.install()
		s.expect("a", condition.StoreOutdated, 4)
		s.follow("a", "/resume=")
		s.expect("a", condition.DataRetained, 4)
		s.follow("a", "/give-up=former-0/9")
		s.expect("a", condition.Presumed, 3)
		s.requireFirstMachines()
	})
}
