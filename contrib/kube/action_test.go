package kube_test

import (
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
		t.Log(s.Ready(s.expect("a", condition.ProgramFails, 3)).Message)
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
			"kubectl -n team annotate Fleet.example.com a --overwrite provisioning.swactor.io/run-",
			`kubectl -n team annotate Fleet.example.com a --overwrite 'provisioning.swactor.io/adopt=it'\''s $(odd)?  kubectl delete'`,
		}, commands)
	})
}
