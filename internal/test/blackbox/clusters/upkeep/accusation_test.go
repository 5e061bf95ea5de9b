package upkeep_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

const notReady = "its Node is NotReady"

func (w *world) tell(kind provisioning.ObservationKind, machine key) {
	w.now().Controller.Deliver(provisioning.Observation{Kind: kind, Node: machine.Node, Attempt: machine.Attempt, Reason: notReady})
}

// accuse repeats a NodeSuspected for some time, or until the machine is gone.
func (w *world) accuse(machine key, every, limit time.Duration) {
	for end := time.Now().Add(limit); time.Now().Before(end) && w.live(machine) > 0; time.Sleep(every) {
		w.tell(provisioning.NodeSuspected, machine)
	}
}

func TestAnAccusedMachineIsReplacedDespiteItsReports(t *testing.T) {
	playEach(t, []string{"plain", "needed", "quorum", "switchover", "single database", "gang"}, func(w *world, kind string) {
		all := groups{"w": ofKind(kind, 3, "v1")}
		switch kind {
		case "needed":
			all = groups{"w": servers(1, "v1"), "ui": servers(1, "v1", "w")}
		case "single database":
			g := ofKind("switchover", 1, "v1")
			g.Members.Leave = []string{"true"}
			all["w"] = g
		}
		w.reach(all)
		old := w.keys("w")
		w.accuse(old[0], 30*time.Second, 5*time.Minute)
		c := w.now().Conditions["w"]
		require.Equal(w.T, condition.Progressing, c.State, c.Message)
		require.Contains(w.T, c.Message, notReady)

		w.accuse(old[0], 30*time.Second, 15*time.Minute)
		require.Zero(w.T, w.live(old[0]), w.now().Condition.Message)
		w.ready()
		require.Equal(w.T, len(old)-1, w.live(old...))
	})
}

func TestAnAccusationMayBeRepeatedEveryFewMinutes(t *testing.T) {
	for _, every := range []time.Duration{time.Minute, 2 * time.Minute, 3 * time.Minute, 5 * time.Minute} {
		playEach(t, []string{fmt.Sprint("program ", every), fmt.Sprint("agents ", every)}, func(w *world, which string) {
			g := servers(4, "v1")
			if which == fmt.Sprint("agents ", every) {
				w.useAgents()
				g = agents(4, "v1")
			}
			w.reach(groups{"w": g})
			machine := w.keys("w")[1]
			w.accuse(machine, every, 15*time.Minute)
			require.Zero(w.T, w.live(machine))
		})
	}
}

func TestAnAccusationThatHasCeasedCostsNoMachine(t *testing.T) {
	playEach(t, []string{"plain", "quorum"}, func(w *world, kind string) {
		w.reach(groups{"w": ofKind(kind, 3, "v1")})
		old := w.keys("w")
		w.accuse(old[1], time.Minute, 7*time.Minute)
		time.Sleep(12 * time.Minute)
		require.Equal(w.T, condition.Ready, w.now().Condition.State, w.now().Condition.Message)
		require.Equal(w.T, old, w.keys("w"))
	})
}

func TestAnAccusationSurvivesARestart(t *testing.T) {
	play(t, func(w *world) {
		w.reach(groups{"w": servers(3, "v1")})
		machine := w.keys("w")[1]
		w.accuse(machine, 30*time.Second, 7*time.Minute)
		w.Start()
		time.Sleep(4 * time.Minute)
		w.accuse(machine, time.Minute, time.Minute) // Its tolerance has run on, so one more report is enough.
		require.Zero(w.T, w.live(machine))
	})
}

func TestARepeatedAccusationCostsNoCommit(t *testing.T) {
	play(t, func(w *world) {
		w.reach(groups{"w": servers(3, "v1")})
		time.Sleep(40 * time.Minute)
		machine := w.keys("w")[1]
		commitsWith := func(every time.Duration) int {
			w.accuse(machine, 10*time.Second, 10*time.Second)
			before := w.store().Commits()
			time.Sleep(every)
			w.accuse(machine, every, 2*time.Minute-every)
			commits := w.store().Commits() - before
			w.tell(provisioning.NodeAlive, machine)
			time.Sleep(5*time.Minute - 10*time.Second)
			return commits
		}
		withoutRepeats := commitsWith(2 * time.Minute)
		require.Equal(t, withoutRepeats, commitsWith(time.Second))
	})
}

func TestNodeAliveWithdrawsAnAccusation(t *testing.T) {
	play(t, func(w *world) {
		w.reach(groups{"w": servers(3, "v1")})
		old := w.keys("w")
		w.accuse(old[1], 30*time.Second, 9*time.Minute)
		w.tell(provisioning.NodeAlive, old[1])
		time.Sleep(10 * time.Minute)
		require.Equal(t, old, w.keys("w"))
	})
}

func TestOneSuspicionCostsNoHealthyMachine(t *testing.T) {
	for _, tolerance := range []time.Duration{3 * time.Minute, 5 * time.Minute, 10 * time.Minute} {
		t.Run(tolerance.String(), func(t *testing.T) {
			playEach(t, []string{"steady", "restart", "sick for a while"}, func(w *world, course string) {
				g := quorum(3, "v1")
				g.Machines.Health.ToleranceSeconds = int(tolerance.Seconds())
				w.reach(groups{"db": g})
				old := w.keys("db")
				w.tell(provisioning.NodeSuspected, old[1])
				switch course {
				case "restart":
					time.Sleep(tolerance * 3 / 4)
					require.NoError(w.T, w.Stop())
					time.Sleep(10 * time.Second)
					w.Start()
				case "sick for a while":
					w.sicken(func(p *memberstest.Process) bool { return p.Key == old[1] })
					time.Sleep(tolerance * 3 / 4)
					w.sicken(nil)
				}
				time.Sleep(14 * time.Minute)
				require.Equal(w.T, 3, w.live(old...))
			})
		})
	}
}

// The others cannot spare the accused member while one of them is down.
func TestAnAccusedMemberComesBackOnlyIfTheServiceSaysSo(t *testing.T) {
	playEach(t, []string{"accused", "withdrawn"}, func(w *world, course string) {
		w.reach(groups{"db": quorum(3, "v1")})
		old := w.keys("db")
		w.accuse(old[1], 10*time.Second, 9*time.Minute+50*time.Second)
		w.sicken(func(p *memberstest.Process) bool { return p.Key == old[2] })
		w.accuse(old[1], 30*time.Second, 2*time.Minute)
		w.Start()
		time.Sleep(3 * time.Minute)
		c := w.now()
		require.Equal(w.T, 3, w.live(old...))
		require.Equal(w.T, members.Suspected, members.List(c.Controller, "db")[1].State)
		require.Contains(w.T, fmt.Sprint(members.Concerns(c.Controller, "db")), notReady)

		stays := 0
		if course == "withdrawn" {
			w.tell(provisioning.NodeAlive, old[1])
			stays = 1
		}
		time.Sleep(time.Minute)
		w.sicken(nil)
		w.ready()
		require.Equal(w.T, stays, w.live(old[1]))
		require.Equal(w.T, 2, w.live(old[0], old[2]))
	})
}

func TestAnAccusedMemberCountsAsSickAtAFullQuota(t *testing.T) {
	for _, kind := range []string{"quorum", "switchover"} {
		t.Run(kind, func(t *testing.T) {
			playEach(t, []string{"sick", "accused"}, func(w *world, trouble string) {
				w.reach(groups{"db": ofKind(kind, 3, "v1")})
				w.Cloud.SetQuota(3)
				machine := w.keys("db")[1]
				if trouble == "sick" {
					w.sicken(func(p *memberstest.Process) bool { return p.Key == machine })
					time.Sleep(50 * time.Minute)
				} else {
					w.accuse(machine, 30*time.Second, 50*time.Minute)
				}
				require.Zero(w.T, w.live(machine), w.now().Condition.Message)
				w.ready()
			})
		})
	}
}

func TestAccusingAllMembersCostsAQuorumNone(t *testing.T) {
	playEach(t, []string{"quorum", "switchover"}, func(w *world, kind string) {
		w.reach(groups{"db": ofKind(kind, 3, "v1")})
		old := w.keys("db")
		for range 2 * 90 {
			for _, machine := range old {
				w.tell(provisioning.NodeSuspected, machine)
			}
			time.Sleep(30 * time.Second)
		}
		require.Equal(w.T, 3, w.live(old...))
		for _, machine := range old {
			w.tell(provisioning.NodeAlive, machine)
		}
		w.ready()
		require.Equal(w.T, 3, w.live(old...))
	})
}
