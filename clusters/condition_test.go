package clusters_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

func brief(c condition.Condition) string { return fmt.Sprint(c.State, " ", c.Reason) }

// conditionAfter lets time pass without a Wait, and requires a state and a reason of the cluster "a".
func conditionAfter(w *world, d time.Duration, want string) clusters.Cluster {
	w.T.Helper()
	time.Sleep(d)
	c, err := w.Get("a")
	require.NoError(w.T, err)
	require.Equal(w.T, want, brief(c.Condition), c.Condition.Message)
	return c
}

func TestADeadHeadBlocksItsCluster(t *testing.T) {
	play(t, func(w *world) {
		w.Start()
		all := groups{"db": group(1, "db", plain), "app": group(1, "app", client), "other": group(1, "other", plain)}
		w.Reach("a", all, 3)
		all["db"] = group(1, "crash", plain)
		require.NoError(t, w.Put("a", all))
		assert.Equal(t, condition.Progressing, w.Conditions()["a"].State, "the condition is about the new Spec at once")
		c := conditionAfter(w, 20*time.Minute, "blocked ProgramFails")
		assert.Equal(t, c.Condition, w.Conditions()["a"])
		assert.EqualValues(t, "db", c.Condition.Group)
		assert.Equal(t, "Manager.Apply", c.Condition.Remedies[0].Func)
		assert.Equal(t, "ready Available", brief(c.Conditions["other"]))
		assert.Equal(t, c.Condition.Since, conditionAfter(w, time.Minute, "blocked ProgramFails").Condition.Since)

		all["db"] = group(1, "db", plain)
		require.NoError(t, w.Put("a", all))
		conditionAfter(w, 3*time.Minute, "ready Available")
	})
}

func TestAPauseHidesNoFailedDeploy(t *testing.T) {
	play(t, func(w *world) {
		w.Start()
		w.Reach("a", groups{"web": group(2, "web", plain)}, 2)
		require.NoError(t, w.Put("a", groups{"web": group(2, "crash", plain)}))
		require.NoError(t, conditionAfter(w, 3*time.Minute, "blocked ProgramFails").Controller.Pause(w.Process))
		conditionAfter(w, time.Minute, "blocked ProgramFails")

		require.NoError(t, w.Put("a", groups{"web": group(2, "mended", plain)}))
		require.NoError(t, conditionAfter(w, 3*time.Minute, "blocked Paused").Controller.Resume(w.Process))
		conditionAfter(w, 5*time.Minute, "ready Available")
	})
}

func TestABadTokenStallsAClusterAndItsDeletion(t *testing.T) {
	for name, hasMachine := range map[string]bool{"never valid": false, "revoked": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var isBad atomic.Bool
				w := clusterworld.New(t, func(c fakebackend.Call) fakebackend.Outcome {
					if isBad.Load() {
						return fakebackend.Rejected()
					}
					return c.Outcome
				})
				if w.Start(); hasMachine {
					w.Reach("a", groups{"web": group(1, "web", plain)}, 1)
				}
				isBad.Store(true)
				w.Cloud.FailLists(errors.New("401: bad token"))
				require.NoError(t, w.Put("a", groups{"web": group(2, "web", plain)}))
				conditionAfter(w, 11*time.Minute, "stalled ProviderRefuses")

				require.NoError(t, w.Delete(w.Process, "a"))
				ctx, cancel := context.WithTimeout(w.Process, 15*time.Minute)
				defer cancel()
				c, err := w.Wait(ctx, "a")
				require.ErrorIs(t, err, context.DeadlineExceeded)
				assert.Regexp(t, "(bad token|rejection).*ProviderRefuses", err)
				assert.Regexp(t, "bad token|rejection", c.Err)

				isBad.Store(false)
				w.Cloud.FailLists(nil)
				w.DeleteAll()
			})
		})
	}
}

func TestALongSetupAndALongTaskAreProgress(t *testing.T) {
	play(t, func(w *world) {
		w.Exec = func(ctx context.Context, p *memberstest.Process) int {
			select {
			case <-time.After(map[string]time.Duration{"setup": 15 * time.Minute, "job": 15 * time.Minute, "db": time.Hour}[p.Args[0]]):
			case <-ctx.Done():
			}
			return 0
		}
		w.Start()
		require.NoError(t, w.Put("a", groups{
			"db": edit(group(1, "db", plain), func(g *clusters.Group) {
				g.Members.Program.Setup, g.RetryPolicy.BootstrapTimeout = []string{"setup"}, time.Hour
			}),
			"job": edit(group(1, "job", task), func(g *clusters.Group) { g.Members.Needs = ids{"db"} }),
		}))
		c := conditionAfter(w, 14*time.Minute, "progressing Starting")
		assert.Contains(t, c.Conditions["job"].Message, "job waits for db")
		conditionAfter(w, 14*time.Minute, "progressing TaskRunning")
		assert.Equal(t, "ready TaskSucceeded", brief(conditionAfter(w, 8*time.Minute, "ready Available").Conditions["job"]))
	})
}

// The drain of a head waits for the task that needs it, so the head advances only if the task does. Until the task stalls,
// the head keeps its own reason, or OnChange would be called for it whenever the reason of the task changes.
func TestAHeadThatWaitsForATaskStallsWithIt(t *testing.T) {
	play(t, func(w *world) {
		w.Exec = func(ctx context.Context, p *memberstest.Process) int {
			if p.Args[0] != "check" {
				<-ctx.Done()
			}
			return 0
		}
		w.Start()
		require.NoError(t, w.Put("a", groups{
			"db": group(1, "db", plain),
			"job": edit(group(1, "job", task), func(g *clusters.Group) {
				g.Members.Needs = ids{"db"}
				g.Machines.Health.ToleranceSeconds = 3600
			}),
		}))
		c := conditionAfter(w, 5*time.Minute, "progressing TaskRunning")
		require.NoError(t, c.Controller.Retire(w.Process, members.List(c.Controller, "db")[0].Key, "routine"))
		head := conditionAfter(w, 15*time.Minute, "progressing Starting").Conditions["db"]
		assert.Equal(t, "progressing Starting", brief(head))
		assert.EqualValues(t, "db", head.Group)

		w.Cut(func(key provisioning.ExternalKey) bool { return key.Node == "job-0" })
		stalled := conditionAfter(w, 12*time.Minute, "stalled SeemLost")
		assert.Equal(t, "stalled SeemLost", brief(stalled.Conditions["db"]))
		assert.Contains(t, stalled.Conditions["db"].Message, "db waits for job")
		assert.EqualValues(t, "job", stalled.Condition.Group)
	})
}

func TestASlowOnChangeGetsTheLatestAndHoldsNothingUp(t *testing.T) {
	play(t, func(w *world) {
		calls := make(chan string)
		w.Config.OnChange = func(name string, now clusters.Cluster) {
			select {
			case calls <- name + " " + brief(now.Condition):
			case <-w.Process.Done():
			}
			panic("which ends only this call")
		}
		take := func() (all []string) {
			for {
				select {
				case call := <-calls:
					all = append(all, call)
				case <-time.After(time.Minute):
					return all
				}
			}
		}
		w.Start()
		c := w.Reach("a", groups{"job": group(1, "fail", task)}, 0)
		assert.Regexp(t, `^a progressing (Applying|Starting), a ready TaskFailed$`, strings.Join(take(), ", "))
		assert.Empty(t, take())

		require.NoError(t, members.Retry(w.Process, c.Controller, "job"))
		time.Sleep(5 * time.Minute)
		assert.Equal(t, "a ready TaskFailed", take()[1])

		w.DeleteAll()
		w.Reach("a", groups{}, 0)
		last := take()
		assert.Equal(t, []string{"a ready Deleted", "a ready Available"}, last[len(last)-2:])
	})
}

func TestARestartWithAWrongSecretAsksForTheSecret(t *testing.T) {
	play(t, func(w *world) {
		var isWrong atomic.Bool
		w.Exec = func(ctx context.Context, p *memberstest.Process) int {
			if p.Args[0] == "web" && !isWrong.Load() {
				<-ctx.Done()
			}
			return map[string]int{"web": 1}[p.Args[0]]
		}
		w.Start()
		c := w.Reach("a", groups{"web": group(2, "web", plain)}, 2)
		isWrong.Store(true)
		require.NoError(t, members.Restart(w.Process, c.Controller, "web"))
		blocked := conditionAfter(w, 3*time.Minute, "blocked RestartFails").Condition
		assert.Contains(t, blocked.Message, "secret")
		assert.NotContains(t, blocked.Message, "RestartTogether")
		require.Equal(t, "members.Restart", blocked.Remedies[0].Func)
		isWrong.Store(false)
		require.NoError(t, members.Restart(w.Process, c.Controller, "web"))
		conditionAfter(w, 5*time.Minute, "ready Available")
	})
}

func TestAForgottenMemberThatCannotReportAsksForTheIdentity(t *testing.T) {
	play(t, func(w *world) {
		w.Start()
		w.Reach("a", groups{}, 0)
		backup, all := w.Backup(), groups{"db": group(1, "db", quorum)}
		w.Reach("a", all, 1)
		w.Cut(func(provisioning.ExternalKey) bool { return true }) // as if it knew another identity
		w.Restore(backup)
		require.NoError(t, w.Put("a", all))
		require.NoError(t, conditionAfter(w, 3*time.Minute, "blocked StoreOutdated").Controller.Resume(w.Process))
		blocked := conditionAfter(w, 5*time.Minute, "blocked MembersUnheard").Condition
		assert.Contains(t, blocked.Message, "identity.pem")

		w.Cut(nil)
		conditionAfter(w, 3*time.Minute, "ready Presumed")
		assert.Len(t, w.Started("db"), 1, "the database has run throughout")
	})
}
