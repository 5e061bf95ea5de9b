// This file reaches each reason of a keeper, in a cluster of a manager.

package waits_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

// A keeperStory brings the group "g" to a wait.
type keeperStory struct {
	name   string
	reason *wait.Reason
	words  string // of the message
	// lasts says that the wait goes on until the group is stalled or blocked, with the reason and the remedies of the row.
	lasts bool
	tell  func(*testing.T, *world)
}

func only(g clusters.Group) clusters.Groups { return clusters.Groups{"g": g} }

func withProgram(g clusters.Group, change func(*members.Program)) clusters.Group {
	change(g.Members.Program)
	return g
}

func runsForEver(ctx context.Context, _ *memberstest.Process) int {
	<-ctx.Done()
	return 143
}

var keeperStories = []keeperStory{
	{"its database is down", wait.NeededGroup, "waits for db", false, func(_ *testing.T, w *world) {
		w.let("check", failsOn("db-0"))
		w.apply(clusters.Groups{"db": servers(1, clusterworld.Plain), "g": servers(1, clusterworld.Client)}, 0)
	}},
	{"a task needs the machine that is drained", wait.Users, "job", false, func(_ *testing.T, w *world) {
		w.begin(clusters.Groups{"g": servers(1, clusterworld.Plain), "job": task(members.Task{}, "g")})
		w.drain("g-0")
	}},
	{"a successor cannot join", wait.OtherMembers, "has not applied", false, func(_ *testing.T, w *world) {
		w.let("reload", exits(0, 0))
		w.begin(only(withProgram(servers(3, clusterworld.Quorum), func(p *members.Program) { p.Change = []string{"reload"} })))
		w.let("reload", runsForEver)
		w.drain("g-0")
	}},
	{"a proxy is slow to drop a server", wait.Proxies, wait.Proxies.For, false, func(_ *testing.T, w *world) {
		w.let("reload", exits(0, 0))
		proxy := withProgram(servers(1, members.Group{Needs: []groupID{"g"}}), func(p *members.Program) { p.Change = []string{"reload"} })
		w.begin(clusters.Groups{"g": servers(3, clusterworld.Plain), "proxy": proxy})
		w.let("reload", runsForEver)
		w.drain("g-0")
	}},
	{"a machine falls silent", wait.Report, "g-0 does not report", false, func(_ *testing.T, w *world) {
		w.begin(only(servers(3, clusterworld.Quorum)))
		require.True(w.T, w.Machines.SetSilent(w.keyOf("g-0"), true))
	}},
	{"a check fails", wait.Command, "g-1 reports, but fails its health check", false, func(_ *testing.T, w *world) {
		w.begin(only(servers(3, clusterworld.Plain)))
		w.let("check", failsOn("g-1"))
	}},
	{"the commands keep exiting", wait.CommandExits, "keeps exiting on 2 of 2 machines", true, func(_ *testing.T, w *world) {
		w.begin(only(servers(2, clusterworld.Plain)))
		w.let("serve", exits(1, 0))
	}},
	{"a new program has yet to prove itself", wait.Steady, "g-0 has been healthy for less than 30s", false, func(_ *testing.T, w *world) {
		w.begin(only(servers(1, clusterworld.Plain)))
		w.apply(only(clusterworld.Group(1, "serve2", clusterworld.Plain)), 0)
	}},
	{"a slow store has yet to take a new program", wait.Fetch, "its new program has yet to be stored", false, func(t *testing.T, w *world) {
		require.NoError(t, w.Stop())
		w.Disk.Latency = 3 * time.Second
		w.Start()
		w.begin(only(servers(1, clusterworld.Plain)))
		w.apply(only(clusterworld.Group(1, "serve2", clusterworld.Plain)), 0)
	}},
	{"the service refuses the outputs", wait.Outputs, "g-0 cannot deliver its outputs", false, func(t *testing.T, w *world) {
		w.let("job", export)
		w.apply(only(task(members.Task{Outputs: t.TempDir(), MaxOutputs: 1})), 0)
	}},
	{"a leave command runs", wait.Handover, "it hands its data over", false, func(_ *testing.T, w *world) {
		w.begin(only(servers(3, members.Group{Membership: members.Quorum, Leave: []string{"leave"}})))
		w.drain("g-0")
	}},
	{"a long job has failed", wait.TaskPause, "It starts again after a pause", false, func(_ *testing.T, w *world) {
		w.let("job", exits(7, 20*time.Minute))
		w.apply(only(task(members.Task{MaxRestarts: 3})), 0)
	}},
	{"a rank never boots", wait.GangRests, "It has given its machines back", false, func(_ *testing.T, w *world) {
		w.answerFor("g-1", provisioning.CreateLease, fakebackend.Vanish(time.Second))
		g := servers(2, clusterworld.Gang)
		g.RetryPolicy.BootstrapTimeout = 2 * time.Minute
		w.apply(only(g), 0)
	}},
	{"a rank is sold out", wait.SoldOut, "because the provider has too few machines", true, func(_ *testing.T, w *world) {
		w.sellOut("g-1")
		w.apply(only(servers(2, clusterworld.Gang)), 0)
	}},
	{"a founder that was never healthy is drained", wait.OnlyCopy, "keeps its old machines", true, func(_ *testing.T, w *world) {
		w.let("check", exits(1, 0))
		w.apply(only(servers(3, clusterworld.Quorum)), 5*time.Minute)
		w.drain("g-0")
	}},
	{"the only member is drained", wait.NoSpare, "can spare no member", true, func(_ *testing.T, w *world) {
		w.begin(only(servers(1, clusterworld.Quorum)))
		w.drain("g-0")
	}},
}

// causesOf returns all waits that a keeper gives for a group.
func (w *world) causesOf(id groupID) []wait.Cause {
	c := w.cluster().Controller
	keeper, _ := core.As[assess.Keeper](c.Tenant(id))
	found := keeper.Findings(c)
	for _, concern := range found.Concerns {
		if concern.Wait != nil {
			found.Waits = append(found.Waits, wait.Cause{Reason: concern.Wait, Node: string(concern.Node), Detail: concern.Text})
		}
	}
	return found.Waits
}

func actionsOf(c condition.Condition) (all []string) {
	for _, r := range c.Remedies {
		all = append(all, r.Action)
	}
	return all
}

// requireStuck checks a condition against the row of its wait.
func requireStuck(t *testing.T, c condition.Condition, r *wait.Reason) {
	require.Equal(t, condition.Reason(r.Stalls), c.Reason, c.Message)
	var remedies []string
	for _, a := range r.Remedies {
		remedies = append(remedies, string(a))
	}
	require.Equal(t, remedies, actionsOf(c))
}

func isStuck(c condition.Condition) bool {
	return c.State == condition.Stalled || c.State == condition.Blocked
}

func TestTheConditionNamesWhatAKeeperWaitsFor(t *testing.T) {
	for _, story := range keeperStories {
		t.Run(story.name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				story.tell(t, w)
				w.until("such wait", func() bool {
					causes := w.causesOf("g")
					for _, c := range causes {
						require.Equal(t, c.Reason.EndedBy == wait.Time, !c.Until.IsZero(), "%s: %s", c.Reason.Name, c.Detail)
					}
					hasRow := slices.ContainsFunc(causes, func(c wait.Cause) bool { return c.Reason == story.reason })
					return hasRow && strings.Contains(w.conditionOf("g").Message, story.words)
				})
				if story.lasts {
					w.until("stall", func() bool { return isStuck(w.conditionOf("g")) })
					requireStuck(t, w.conditionOf("g"), story.reason)
				}
			})
		})
	}
}

// A manager calls such a sidecar ready, because it is not needed now.
func TestASidecarOfAControllerWaitsForAGangThatRests(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.sellOut("ranks-1")
		w.apply(clusters.Groups{"g": servers(1, members.Group{Sidecar: true}),
			"ranks": servers(2, members.Group{Membership: members.Gang, Needs: []groupID{"g"}})}, 0)
		c := w.cluster().Controller
		w.until("such wait", func() bool {
			seen := new(assess.Observer).Look(c, assess.IntentOf(c)).Conditions()["g"]
			return strings.Contains(seen.Message, "it gets its machines once ranks rents its own")
		})
	})
}

func TestAHealthyGroupWaitsForNothing(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.let("job", exits(0, time.Minute))
		groups := clusters.Groups{"db": servers(3, clusterworld.Quorum), "web": servers(2, clusterworld.Client), "ranks": servers(2, clusterworld.Gang),
			"side": servers(1, members.Group{Sidecar: true}), "job": task(members.Task{}, "side")}
		w.begin(groups)
		for id := range groups {
			require.Empty(t, w.causesOf(id), id)
		}
	})
}

func TestTheWaitOfAMemberThatIsDownHasNoCountdown(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(only(servers(3, clusterworld.Quorum)))
		require.True(t, w.Machines.SetSilent(w.keyOf("g-0"), true))
		time.Sleep(2 * time.Minute)
		before := w.conditionOf("g").Message
		require.Contains(t, before, "g-0 does not report")
		time.Sleep(time.Minute)
		require.Equal(t, before, w.conditionOf("g").Message)
	})
}

func TestAChangeThatASmallQuorumCannotMakeCanBeUndone(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		g := servers(1, clusterworld.Quorum)
		w.begin(only(g))
		g.Machines.Shape.Image = "v2"
		w.apply(only(g), 5*time.Minute)
		require.Equal(t, condition.NoSpareMember, w.conditionOf("g").Reason)
		require.Contains(t, actionsOf(w.conditionOf("g")), "Undo")
	})
}

func TestARetryEndsTheWaitOfAMemberThatWasDrained(t *testing.T) {
	for name, check := range map[string]command{"it works": exits(0, 0), "it has never been healthy": exits(1, 0)} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.let("check", check)
				w.apply(only(servers(1, clusterworld.Quorum)), 5*time.Minute)
				key := w.keyOf("g-0")
				w.drain("g-0")
				callsPerson := func(c wait.Cause) bool { return c.Reason.EndedBy == wait.Person }
				w.until("call", func() bool { return slices.ContainsFunc(w.causesOf("g"), callsPerson) })
				require.NoError(t, members.Retry(w.Process, w.cluster().Controller, "g"))
				time.Sleep(time.Minute)
				require.False(t, slices.ContainsFunc(w.causesOf("g"), callsPerson))
				require.Equal(t, key, w.keyOf("g-0"))
			})
		})
	}
}
