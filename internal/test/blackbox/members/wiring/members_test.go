package wiring

import (
	"errors"
	"testing"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/service"
)

// Where a test ignores an error, a refusal by the library is a right result too.

var quorum = members.Group{ID: "db", Membership: members.Quorum}

func gang(count int) members.Group {
	return members.Group{ID: "train", Membership: members.Gang, Count: count}
}

func TestAGangSurvivesARestartWithoutAShape(t *testing.T) {
	play(t, func(w *world) {
		must(w.T, w.start(w.config(group("train", 4, "v1")), gang(0))) // the size comes from the shape
		w.settle(4)
		_ = w.start(w.config(), gang(0))
		w.settle(4)
	})
}

func TestARetainedQuorumThatIsOnlyNeededKeepsItsDisk(t *testing.T) {
	play(t, func(w *world) {
		app := members.Group{ID: "app", Needs: []provisioning.NodeGroupID{"db"}}
		config := w.config(group("db", 1, "v1"), group("app", 1, "v1"))
		must(w.T, w.start(config, quorum, app))
		w.settle(2)
		_ = w.start(config, app) // this program lacks the members.Group of the quorum
		w.settle(2)
		w.provider.Kill("db-0") // switched off
		time.Sleep(2 * time.Hour)
		if w.destroyed("db") > 0 {
			w.Fatal("the only disk of a retained quorum is erased")
		}
	})
}

func TestAnAcceptedCountOfAGangTakesEffect(t *testing.T) {
	play(t, func(w *world) {
		must(w.T, w.start(w.config(group("train", 4, "v1")), gang(4)))
		w.settle(4)
		if w.controller.Update(w.Context(), func(s *provisioning.ClusterShape) { s.Group("train").Count = 2 }) == nil {
			w.settle(2)
		}
	})
}

func TestAGangThatIsTakenOutOfTheShapeGoes(t *testing.T) {
	play(t, func(w *world) {
		must(w.T, w.start(w.config(group("train", 4, "v1"), group("web", 1, "v1")), gang(4)))
		w.settle(5)
		if w.start(w.config(group("web", 1, "v1")), gang(4)) == nil && w.controller.Status().NotInForce == nil {
			w.settle(1)
		}
	})
}

func TestAShapeThatTheGuardRefusesChangesNothing(t *testing.T) {
	play(t, func(w *world) {
		must(w.T, w.start(w.config(group("train", 8, "v1")), gang(0)))
		w.settle(8)
		config := w.config(group("train", 6, "v2"))
		config.Guard = func(p provisioning.UpdatePlan) error {
			if len(p.Replaces) > 0 {
				return errors.New("not during a job")
			}
			return nil
		}
		_ = w.start(config, gang(0))
		w.settle(8)
	})
}

func TestAGuardDoesNotKeepAnEndedTaskBilled(t *testing.T) {
	play(t, func(w *world) {
		config, task := w.config(group("train", 4, "v1")), gang(4)
		config.Guard = func(p provisioning.UpdatePlan) error {
			if p.ReadyLost-p.InTurn > 2 {
				return errors.New("too many machines would go")
			}
			return nil
		}
		task.Task = &members.Task{MaxDuration: 10 * time.Minute}
		if w.start(config, task) == nil {
			w.settle(4)
			time.Sleep(2 * time.Hour)
			w.settle(0)
		}
	})
}

func TestASingleDatabaseGetsNoSecondMachineIfSafeComesFirst(t *testing.T) {
	play(t, func(w *world) {
		if w.run(w.keeper(quorum).Configure(service.Safe(w.config(group("db", 1, "v1"))))) == nil {
			w.settle(1)
			_ = w.setImage("db", "v2")
			w.settle(1)
		}
	})
}

func TestWaitConvergedWaitsForTheNewSizeOfAGang(t *testing.T) {
	play(t, func(w *world) {
		must(w.T, w.start(w.config(group("train", 2, "v1")), gang(2)))
		w.settle(2)
		must(w.T, w.start(w.config(group("train", 6, "v1")), gang(6)))
		must(w.T, w.controller.WaitConverged(w.Context(), 0))
		if n := w.provider.LiveTotal(); n != 6 {
			w.Fatalf("converged with %d of 6 machines", n)
		}
	})
}
