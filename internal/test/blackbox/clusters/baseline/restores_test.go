// This file tests that a restart or a restore of the manager replaces no member, founds no second database, and adds no wait.

package baseline

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

// restore stops the service, waits for the settle time as the manual asks, and starts it on a backup. nil stands for a lost store.
func (w *world) restore(backup []provisioning.Record) {
	require.NoError(w.t, w.Stop())
	w.Machines.Connect(nil)
	time.Sleep(10 * time.Minute)
	w.Restore(backup)
}

// resumeIfOutdated is the last step of a restore in docs/manager.md.
func (w *world) resumeIfOutdated() {
	w.t.Helper()
	if c, err := w.Await("a"); err != nil && c.Condition.Reason == "StoreOutdated" {
		require.NoError(w.t, c.Controller.Resume(w.Process))
	}
}

// adopt brings the forgotten cluster "a" back.
func (w *world) adopt(run provisioning.RunID, all groups) {
	w.t.Helper()
	require.NoError(w.t, w.Adopt(w.Process, "a", run, clusters.Spec{Groups: all}))
	w.resumeIfOutdated()
}

// The limiter needs ten seconds for the first lists of all clusters.
func TestWaitNeedsNoListAfterARestart(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.useBackend(provisioning.RateLimited(w.ownBackend(), &clusterworld.Limiter{Every: time.Second}))
		w.Start()
		w.reachMany(10, ownAgents(1))
		w.Start()
		for i := range 10 {
			w.apply(customer(i), ownAgents(1))
			w.requireWaitReturnsAtOnce(customer(i))
			require.Equal(t, condition.Ready, w.get(customer(i)).Condition.State)
		}
	})
}

// A list that lags behind a destroy must not look like a forgotten machine.
func TestADeletionRightAfterARestartEndsWithinAMinute(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		w.reach("a", servers(3, "v1"))
		w.Start()
		began := time.Now()
		require.NoError(t, w.Delete(w.Process, "a"))
		_, err := w.Await("a")
		require.ErrorIs(t, err, clusters.ErrNotFound)
		require.Less(t, time.Since(began), time.Minute)
		require.Zero(t, w.Cloud.LiveTotal())
	})
}

func TestApplyIsRefusedAtOnceWhileForgottenMembersReport(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		backup := w.Backup()
		w.reach("a", database(3, "v1"))
		w.restore(backup)
		time.Sleep(time.Minute)
		began := time.Now()
		require.ErrorAs(t, w.Put("a", database(3, "v1")), new(*clusters.ForgottenError))
		require.Zero(t, time.Since(began))
	})
}

// The members have a later image than the Spec that the manager has after the restore. Nobody has asked for the old image.
func TestAnOldSpecRollsNoMemberBackAfterARestore(t *testing.T) {
	for name, isForgotten := range map[string]bool{"from the backup": false, "given to Adopt": true} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.Start()
				w.reach("a", database(3, "v1"))
				backup := w.Backup()
				run := w.reach("a", database(3, "v2")).RunID
				patched := w.machines()
				if isForgotten {
					w.restore(nil)
					w.adopt(run, database(3, "v1"))
				} else {
					w.restore(backup)
					w.resumeIfOutdated()
				}
				time.Sleep(30 * time.Minute)
				w.requireWaitReturnsAtOnce("a")

				require.NoError(t, w.Update(w.Process, "a", func(s *clusters.Spec) error {
					s.Groups["job"] = task("job")["g"]
					return nil
				}))
				time.Sleep(30 * time.Minute)
				w.requireNoneDestroyed(patched)
			})
		})
	}
}

// All three members work with the old image, and the Spec that is adopted has the bad one.
func TestAHaltedRolloutCostsNoMemberAfterARestore(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		run := w.reach("a", database(3, "v1")).RunID
		w.apply("a", database(3, "bad"))
		within(t, 3*time.Hour, "the halt", func() bool { return w.get("a").Condition.Reason == "RolloutHalted" })
		time.Sleep(30 * time.Minute)
		require.Equal(t, 3, w.running("db"))
		good := w.machines()

		w.restore(nil)
		w.adopt(run, database(3, "bad"))
		time.Sleep(3 * time.Hour)
		w.requireNoneDestroyed(good)
	})
}

func TestAChangeThatReplacedNoMemberReplacesNoneAfterARestore(t *testing.T) {
	withAlternatives := func(rank int) func(*clusters.Group) {
		return func(g *clusters.Group) {
			big := provisioning.Alternative{Name: "big", Shape: provisioning.NodeShape{InstanceType: "big"}}
			g.Machines.Capacity.Alternatives = []provisioning.Alternative{big, {Name: "plain", Rank: rank}}
		}
	}
	for name, change := range map[string]func(*clusters.Group){
		"empty labels for nil": func(g *clusters.Group) { g.Machines.Shape.ProviderLabels = map[string]string{} },
		"another alternative":  withAlternatives(0),
		"a better alternative": withAlternatives(1),
		"the program":          func(g *clusters.Group) { g.Members.Program.Command = []string{"db", "-v"} },
		"WaitForAddress":       func(g *clusters.Group) { g.Members.WaitForAddress = true },
		"limits": func(g *clusters.Group) {
			g.Machines.Health.ToleranceSeconds = 900
			g.RetryPolicy.DrainTimeout = time.Hour
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.Start()
				run := w.reach("a", database(3, "v1")).RunID
				machines, changed := w.machines(), edited(database(3, "v1"), change)
				w.reach("a", changed)
				require.Equal(t, machines, w.machines())

				w.restore(nil)
				w.adopt(run, changed)
				time.Sleep(20 * time.Minute)
				require.Equal(t, machines, w.machines())
			})
		})
	}
}

// aliasResolver changes the spec on its way to phonehome, as a wrapper may that resolves the alias of an image.
type aliasResolver struct{ *phonehome.Backend }

func (r aliasResolver) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	req.Spec.Shape.Image += "-build-17"
	return r.Backend.CreateLease(ctx, req)
}

func TestAdoptKeepsMembersWhoseSpecAWrapperHasChanged(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Wrap = func(b *phonehome.Backend) provisioning.EffectBackend { return aliasResolver{b} }
		w.Start()
		run := w.reach("a", database(3, "v1")).RunID
		machines := w.machines()
		w.restore(nil)
		w.adopt(run, database(3, "v1"))
		time.Sleep(10 * time.Minute)
		w.Start()
		time.Sleep(20 * time.Minute)
		require.Equal(t, machines, w.machines())
		require.Equal(t, condition.Ready, w.get("a").Condition.State)
	})
}

// The new members have yet to start when the store is lost, and the only one with data is silent after the restore.
func TestAnAdoptedNewcomerJoinsInsteadOfFounding(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		run := w.reach("a", database(1, "v1")).RunID
		first := w.machines()
		w.apply("a", database(3, "v1"))
		time.Sleep(time.Second)
		w.silence(first...)
		w.restore(nil)
		w.adopt(run, database(3, "v1"))
		time.Sleep(5 * time.Minute)
		w.Cut(nil)
		time.Sleep(10 * time.Minute)
		w.requireWaitReturnsAtOnce("a")
		require.EqualValues(t, 1, w.founders.Load())
	})
}

// loseFirstMember founds a database of three, and returns once g-0 has a blank successor. It returns the other two machines.
func (w *world) loseFirstMember() (provisioning.RunID, keys) {
	run := w.reach("a", database(3, "v1")).RunID
	lost := w.machinesIn("g-0")
	w.Cloud.Remove("g-0")
	for began := time.Now(); len(w.machinesIn("g-0")) == 0 || slices.Equal(w.machinesIn("g-0"), lost); time.Sleep(time.Second) {
		require.Less(w.t, time.Since(began), time.Hour, "the successor")
	}
	time.Sleep(2 * time.Second)
	return run, w.machinesIn("g-1", "g-2")
}

func TestABlankSuccessorFoundsNoDatabaseAfterTheStoreIsLost(t *testing.T) {
	for _, count := range []int{1, 3} {
		for _, state := range []string{"on", "silent", "off"} {
			t.Run(fmt.Sprintf("the count is %d, and the others are %s", count, state), func(t *testing.T) {
				play(t, func(t *testing.T, w *world) {
					w.Start()
					run, others := w.loseFirstMember()
					switch state {
					case "silent":
						w.silence(others...)
					case "off":
						w.switchOff(others...)
					}
					w.restore(nil)
					w.adopt(run, database(count, "v1"))
					time.Sleep(15 * time.Minute)
					w.switchOn(others...)
					w.Cut(nil)
					time.Sleep(30 * time.Minute)
					require.EqualValues(t, 3, w.founders.Load())
				})
			})
		}
	}
}

// laggingProvider leaves some machines out of its lists.
type laggingProvider struct {
	*memberstest.Provider
	unlisted atomic.Pointer[keys]
}

func (p *laggingProvider) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for m, err := range p.Provider.ListMachines(ctx, run) {
			if unlisted := p.unlisted.Load(); unlisted != nil && slices.Contains(*unlisted, m.Key) {
				continue
			}
			if !yield(m, err) {
				return
			}
		}
	}
}

// The members with the data are off and unlisted, and the Spec has an old count, so the successor seems to be alone.
func TestABlankSuccessorFoundsNoDatabaseWhileAListLags(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		provider := &laggingProvider{Provider: w.Machines}
		w.Provider = provider
		w.Start()
		run, others := w.loseFirstMember()
		w.switchOff(others...)
		w.restore(nil)
		provider.unlisted.Store(&others)
		w.adopt(run, database(1, "v1"))
		time.Sleep(5 * time.Minute)
		provider.unlisted.Store(nil)
		w.switchOn(others...)
		time.Sleep(time.Hour)
		require.EqualValues(t, 3, w.founders.Load())
	})
}

// A change of another group has yet to be stored when the running task is canceled.
func TestCancelDoesNotWaitLongForAChangeThatTheStoreHasDelayed(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		all := task("long job")
		w.apply("a", all)
		time.Sleep(2 * time.Minute)
		require.Equal(t, 1, w.running("long job"))
		store := w.Disk.Store.(*fakebackend.Store)
		store.Fail(errors.New("connection refused"))
		all["web"] = servers(1, "v1")["g"]
		require.ErrorIs(t, w.Put("a", all), provisioning.ErrStore)
		time.Sleep(40 * time.Second)
		store.Fail(nil)

		began := time.Now()
		require.NoError(t, members.Cancel(w.Process, w.get("a").Controller, "g"))
		require.Less(t, time.Since(began), 10*time.Second)
		within(t, time.Minute, "the end of the job", func() bool { return w.running("long job") == 0 })
	})
}
