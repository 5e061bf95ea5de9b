package kube_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/contrib/kube"
	"github.com/swactor/provisioning/contrib/kube/kubetest"
	"github.com/swactor/provisioning/fakebackend"
)

func TestAQuorumIsErasedOnRequest(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.annotate("a", "erase=m")
		s.expect("a", condition.Available, 3)
		require.Len(t, s.notesOf("ActionRefused"), 1, "the group is still desired")

		s.edit("a", func(f *Fleet) { f.Spec.Count = 0 })
		s.expect("a", condition.DataRetained, 3)
		s.follow("a", "/erase=m")
		s.expect("a", condition.Available, 0)
		s.delete("a")
		s.expectGone("a", 0)
	})
}

func TestOnlyTheMembersThatAreOffAreGivenUp(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		machines := s.cloud.Machines()
		s.machines.PowerOff(machines[0].Key)
		s.machines.PowerOff(machines[1].Key)
		t.Log(s.Ready(s.expect("a", condition.MembersOff, 3)).Message)
		s.follow("a", "/give-up=")
		time.Sleep(settleTime)
		require.Len(t, s.notesOf("ActionDone"), 1)
		require.Positive(t, s.cloud.DestroyedKey(machines[0].Key)+s.cloud.DestroyedKey(machines[1].Key))
		require.Equal(t, 1, s.cloud.LiveKey(machines[2].Key))
	})
}

func TestAFailingProgramIsRestartedOrDrained(t *testing.T) {
	t.Parallel()
	withFleet(t, workers, func(s *site) {
		s.edit("a", func(f *Fleet) { f.Spec.Command = "crash" })
		message := s.Ready(s.expect("a", condition.ProgramFails, 3)).Message
		require.Contains(t, message, "the action logs")
		require.NotContains(t, message, "Manager.")
		s.follow("a", "/restart=m")
		s.expect("a", condition.ProgramFails, 3)
		s.follow("a", "/drain=")
		time.Sleep(settleTime)
		require.Len(t, s.notesOf("ActionDone"), 2, s.notesOf("ActionRefused"))
		require.Positive(t, s.cloud.Destroyed("m-0")+s.cloud.Destroyed("m-1")+s.cloud.Destroyed("m-2"))
	})
}

func TestAHaltedRolloutIsRetried(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		for _, slot := range []provisioning.LogicalNodeID{"m-0", "m-1", "m-2", "m-3"} {
			s.cloud.Script(slot, provisioning.StartBootstrap, fakebackend.Repeat(5, fakebackend.Rejected())...)
		}
		s.edit("a", func(f *Fleet) { f.Spec.Image = "v2" })
		s.expect("a", condition.RolloutHalted, 3)
		require.NotEmpty(t, s.notesOf("MachineTrouble"))

		s.cloud.ClearScripts()
		s.follow("a", "/retry=m")
		s.expect("a", condition.Available, 3)
	})
}

func TestAPauseEndsOnRequest(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		s.annotate("a", "pause=now")
		time.Sleep(time.Minute)
		s.edit("a", func(f *Fleet) { f.Spec.Count = 5 })
		s.expect("a", condition.Paused, 3)
		s.follow("a", "/resume=")
		s.expect("a", condition.Available, 5)
	})
}

func TestCommandsAreRestartedAndShowTheirLogs(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		for i, action := range []string{"restart", "restart-together"} {
			s.annotate("a", action+"=m")
			s.expect("a", condition.Available, 3)
			require.EqualValues(t, 3*(i+2), s.starts.Load(), action)
		}
		s.annotate("a", "logs=m")
		time.Sleep(time.Minute)
		logs := s.notesOf("MachineLog")
		require.Len(t, logs, 3)
		require.Contains(t, logs[0], "serving on m-")
		s.requireFirstMachines()
	})
}

func TestAProgramThatABackupLacksIsConfirmed(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(old *site) {
		backup := append(old.Secrets("ops"), old.get("a"))
		old.edit("a", func(f *Fleet) { f.Spec.Command = "db-v2" })
		old.expect("a", condition.Available, 3)
		old.replica.Kill()

		s := old.newSite()
		s.moveHere()
		s.Restore(backup...)
		s.start()
		s.expect("a", condition.UnknownProgram, 3)
		s.follow("a", "/confirm-program=m")
		s.expect("a", condition.Available, 3)
		s.requireFirstMachines()
	})
}

func TestAWrongActionIsRefusedAndRemoved(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		wrong := []string{
			"retry=other", "restart=", "erase=other", "logs=other", "resume=now", "claim=now",
			"drain=m-0", "drain=m-0/99", "give-up=m-0/1,", "give-up=m-0/99", "adopt=run-other", "reclaim=run-other",
			"reclaim=" + s.get("a").Annotations[kube.RunAnnotation], "adopt=" + s.get("a").Annotations[kube.RunAnnotation],
		}
		for i, action := range wrong {
			s.annotate("a", action)
			time.Sleep(time.Minute)
			require.Len(t, s.notesOf("ActionRefused"), i+1, action)
		}
		require.Len(t, s.expect("a", condition.Available, 3).Annotations, 2)
		s.requireFirstMachines()
	})
}

func TestTheActionsOfACopyAreDropped(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		backup := s.get("a")
		backup.Annotations["provisioning.swactor.io/give-up"] = "m-0/1,m-1/2,m-2/3"
		s.annotate("a", "deletion-policy=Retain")
		s.delete("a")
		s.expectGone("a", 3)

		s.Restore(backup)
		s.expect("a", condition.Available, 3)
		require.Len(t, s.notesOf("ActionRefused"), 1)
		s.requireFirstMachines()
	})
}

func TestTheTextOfAUserStaysTextInACommand(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		s.edit("a", func(f *Fleet) { f.Annotations[kube.RunAnnotation] = "it's $(odd)\n  kubectl delete" })
		commands := kubetest.Commands(s.Ready(s.expect("a", kube.OtherRun, 3)).Message)
		require.Equal(t, []string{
			"kubectl -n team annotate Fleet.example.com a --overwrite provisioning.swactor.io/run- provisioning.swactor.io/owner-",
			`kubectl -n team annotate Fleet.example.com a --overwrite 'provisioning.swactor.io/adopt=it'\''s $(odd)?  kubectl delete'`,
		}, commands)
	})
}

func TestARunWithoutMachinesDoesNotReplaceTheStoredOne(t *testing.T) {
	t.Parallel()
	withEachKind(t, func(s *site) {
		s.annotate("a", "run=run-deleted")
		message := s.Ready(s.expectSoon("a", kube.OtherRun, 3)).Message
		if s.spec.Quorum {
			require.NotContains(s.T, message, "/adopt=")
		}
		s.annotate("a", "adopt=run-deleted")
		s.expectSoon("a", kube.OtherRun, 3)
		require.Len(s.T, s.notesOf("ActionRefused"), 1)
		s.requireFirstMachines()
	})
}

func TestWithoutPhonehomeAListedRunReplacesTheStoredOne(t *testing.T) {
	t.Parallel()
	withFleet(t, plain, func(s *site) {
		s.cloud.Add(provisioning.ExternalKey{Run: "run-other", Node: "m-0", Attempt: 1})
		s.annotate("a", "run=run-other")
		s.expectSoon("a", kube.OtherRun, 4)
		s.follow("a", "/adopt=")
		s.expect("a", condition.StoreOutdated, 1)
	})
}

func TestAQuorumIsNotErasedWhileTheSpecIsRefused(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.edit("a", func(f *Fleet) { f.Spec.Count = 0 })
		s.expectSoon("a", condition.DataRetained, 3)
		s.edit("a", func(f *Fleet) { f.Spec = workers })
		s.annotate("a", "erase=m")
		s.expectSoon("a", kube.SpecRefused, 3)
		require.Len(t, s.notesOf("ActionRefused"), 1)
	})
}

func TestAPauseWorksWhileTheSecretsFail(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		isSealed := s.sealSecrets()
		isSealed.Store(false)
		s.restart()
		time.Sleep(time.Minute)
		isSealed.Store(true)
		s.annotate("a", "pause=now")
		s.expectSoon("a", kube.Retrying, 3)
		require.Len(t, s.notesOf("ActionDone"), 1)
		s.machines.PowerOff(s.cloud.Machines()[0].Key)
		time.Sleep(40 * time.Minute)
		s.requireFirstMachines()
	})
}

func TestAPauseWaitsForAClusterThatDoesNotRun(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		isSealed := s.sealSecrets()
		s.restart()
		s.annotate("a", "pause=now")
		time.Sleep(settleTime)
		require.Contains(t, s.Ready(s.get("a")).Message, "/pause-")
		isSealed.Store(false)
		s.edit("a", func(f *Fleet) { f.Spec.Count = 5 })
		time.Sleep(3 * time.Minute)
		require.Len(t, s.notesOf("ActionDone"), 1)
		require.Equal(t, 3, s.cloud.LiveTotal())
	})
}

func TestAnActionThatWaitsNeverComesAsASurprise(t *testing.T) {
	t.Parallel()
	ends := map[string]func(*site){
		"withdrawn":    func(s *site) { s.follow("a", "/resume-") },
		"too late":     func(*site) { time.Sleep(settleTime) },
		"another spec": func(s *site) { s.edit("a", func(f *Fleet) { f.Spec.Count = 6 }) },
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			withFleet(t, plain, func(s *site) {
				s.annotate("a", "pause=now")
				time.Sleep(time.Minute)
				s.edit("a", func(f *Fleet) { f.Spec.Count = 5 })
				s.cloud.FailLists(errors.New("the provider is down"))
				s.restart()
				s.annotate("a", "resume="+string(s.secret("fleets-store").UID))
				s.expectSoon("a", kube.Retrying, 3)

				end(s)
				time.Sleep(time.Minute)
				s.cloud.FailLists(nil)
				require.Len(t, s.expect("a", condition.Paused, 3).Annotations, 2)
				require.Equal(t, name != "withdrawn", len(s.notesOf("ActionRefused")) == 1)
			})
		})
	}
}

func TestAQuorumWithoutACountIsResumedAfterAWipe(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(s *site) {
		s.edit("a", func(f *Fleet) { f.Spec.Count = 0 })
		time.Sleep(time.Minute)
		s.replica.Stop()
		s.deleteSecret("fleets-store")
		s.install()
		s.expectSoon("a", condition.StoreOutdated, 3)
		s.follow("a", "/resume=")
		time.Sleep(3 * time.Minute)
		require.Len(t, s.notesOf("ActionDone"), 1)
		s.requireFirstMachines()
	})
}

func TestAHeldCopyKeepsNoOrderForAFailOver(t *testing.T) {
	t.Parallel()
	withFleet(t, database, func(production *site) {
		s := production.newSite()
		s.Restore(append(production.Secrets("ops"), production.get("a"))...)
		s.start()
		s.expectSoon("a", condition.StoreOutdated, 3)
		orders := []string{"give-up=m-0/1", "drain=m-1/2", "restart=m", "restart-together=m"}
		for _, order := range orders {
			s.annotate("a", order)
		}
		time.Sleep(time.Minute)
		refusals := s.notesOf("ActionRefused")
		require.Len(t, refusals, len(orders))
		for _, refusal := range refusals {
			require.Contains(t, refusal, "the cluster is held")
		}

		production.replica.Kill()
		s.moveHere()
		s.expectSoon("a", condition.Available, 3)
		s.requireFirstMachines()
	})
}
