// This file misleads a service about the members of a quorum. Those that it hears have old lists, or none, and the provider's list
// lacks the others.

package fleet

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/memberstest"
)

// gappy is a provider whose lists lack some machines.
type gappy struct {
	*memberstest.Provider
	unlisted sync.Map
}

func (p *gappy) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for m, err := range p.Provider.ListMachines(ctx, run) {
			if _, isHidden := p.unlisted.Load(m.Key); !isHidden && !yield(m, err) {
				return
			}
		}
	}
}

func tolerant(size int) clusters.Groups {
	g := database(size)["db"]
	g.Machines.Health.ToleranceSeconds = 7200
	return clusters.Groups{"db": g}
}

// startOn begins a process on a copy of the store.
func (w world) startOn(store *fakebackend.Store) {
	require.NoError(w.T, w.Stop())
	w.Disk.Store = store
	w.Start()
}

func (w world) markedBackup() *fakebackend.Store { return w.Disk.Store.(*fakebackend.Store).Backup() }

// hide cuts some machines off, and takes them out of the lists, until the result is called.
func (w world) hide(p *gappy, machines keys) (show func()) {
	for key := range machines {
		p.unlisted.Store(key, nil)
	}
	w.Cut(func(key provisioning.ExternalKey) bool { return machines[key] })
	return func() {
		p.unlisted.Clear()
		w.Cut(nil)
	}
}

// growBehindACut lets a quorum grow while some of its old members cannot reach the service. It returns the new members.
func (w world) growBehindACut(from, to, cut int) keys {
	w.Start()
	w.reach(tolerant(from), "acme")
	old, stale := w.billed("acme"), make(keys)
	for _, slot := range w.get("acme").Controller.Billed()[:cut] {
		stale[slot.Key] = true
	}
	w.Cut(func(key provisioning.ExternalKey) bool { return stale[key] })
	time.Sleep(time.Minute)
	require.NoError(w.T, w.Put("acme", tolerant(to)))
	time.Sleep(15 * time.Minute)
	require.Len(w.T, w.Started("db"), to)
	added := w.billed("acme")
	maps.DeleteFunc(added, func(key provisioning.ExternalKey, _ bool) bool { return old[key] })
	return added
}

func TestListsFromBeforeAGrowthCostNoMember(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct{ from, to, cut int }{{1, 2, 1}, {1, 3, 1}, {2, 3, 2}, {2, 3, 1}, {3, 5, 2}, {3, 5, 1}} {
		for name, restores := range map[string]bool{"restart": false, "restore": true} {
			t.Run(fmt.Sprint(name, c), func(t *testing.T) {
				play(t, func(t *testing.T, w world) {
					provider := &gappy{Provider: w.Machines}
					w.Provider = provider
					added := w.growBehindACut(c.from, c.to, c.cut)
					all := w.billed("acme")
					require.NoError(t, w.Stop())
					show := w.hide(provider, added)
					if restores {
						w.Disk.Store = w.markedBackup()
					}
					w.Start()
					require.NoError(t, w.Put("acme", tolerant(c.to)))
					require.NoError(t, w.Resume(w.Process))
					time.Sleep(time.Minute)
					show()
					time.Sleep(time.Hour)
					require.Equal(t, c.to, w.survivors(all))
					require.Equal(t, all, w.billed("acme"))
					require.Equal(t, condition.Ready, w.Conditions()["acme"].State)
				})
			})
		}
	}
}

// The Spec of the restore is from before the growth, so all evidence says that the quorum has shrunk.
func TestAMemberThatWasForgottenByMistakeKeepsItsDisk(t *testing.T) {
	verify.Slow(t)
	for name, isLate := range map[string]bool{"it comes back": false, "a successor has joined meanwhile": true} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				provider := &gappy{Provider: w.Machines}
				w.Provider = provider
				added := w.growBehindACut(1, 3, 1)
				all := w.billed("acme")
				require.NoError(t, w.Stop())
				show := w.hide(provider, added)
				w.startOn(w.markedBackup())
				require.NoError(t, w.Put("acme", tolerant(1)))
				require.NoError(t, w.Resume(w.Process))
				within(t, 2*time.Minute, "they are forgotten", func() bool { return len(w.billed("acme")) == 1 })

				require.NoError(t, w.Put("acme", tolerant(3)))
				if isLate {
					time.Sleep(10 * time.Minute)
					w.Start()
				}
				show()
				time.Sleep(time.Hour)
				require.Equal(t, 3, w.survivors(all))
				if c := w.Conditions()["acme"]; isLate {
					require.Equal(t, condition.Blocked, c.State, c.Message)
				} else {
					require.Equal(t, all, w.billed("acme"))
					require.Equal(t, condition.Ready, c.State, c.Message)
				}
			})
		})
	}
}

func TestTheJournalReplaysAForgottenMember(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(database(4), "acme")
		backup := w.markedBackup()
		w.reach(database(3), "acme")
		var journal bytes.Buffer
		w.Config.Configure = func(_ string, config *provisioning.ControllerConfig) { config.Journal = &journal }
		w.startOn(backup)
		require.NoError(t, w.Put("acme", database(3)))
		require.NoError(t, w.Resume(w.Process))
		require.Less(t, w.reach(database(3), "acme"), time.Minute)
		require.NoError(t, w.Stop())

		require.Contains(t, journal.String(), "ForgetRequested")
		report, err := provisioning.Replay(&journal)
		require.NoError(t, err)
		require.Len(t, report.Driver.NodesOf("db"), 3)
	})
}

// Another cluster shows that the machines belong to this service, so nothing but the keeper protects the founders.
func TestABackupFromAFirstBootKeepsUnheardFounders(t *testing.T) {
	verify.Slow(t)
	for _, age := range []time.Duration{time.Second, 5 * time.Second, 20 * time.Second} {
		t.Run(age.String(), func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.Start()
				w.reach(web(1), "other")
				require.NoError(t, w.Put("acme", database(3)))
				time.Sleep(age)
				backup := w.markedBackup()
				w.reach(database(3), "acme")
				founders := w.billed("acme")
				w.Cut(func(key provisioning.ExternalKey) bool { return founders[key] })
				w.startOn(backup)
				require.NoError(t, w.Put("acme", database(3)))
				require.NoError(t, w.Resume(w.Process))
				time.Sleep(time.Hour)
				w.Start()
				time.Sleep(time.Hour)
				require.Equal(t, 3, w.survivors(founders))
				require.Equal(t, condition.Blocked, w.Conditions()["acme"].State)
				w.Cut(nil)
				time.Sleep(time.Minute)
				w.reach(database(3), "acme")
				require.Equal(t, 3, w.countUp(nil, "acme"))
				isLater := func(p *memberstest.Process) bool { return p.Env["SWACTOR_FOUNDING"] != "1" }
				require.Len(t, slices.DeleteFunc(w.Started("db"), isLater), 3, "no second database is founded")
			})
		})
	}
}

func TestAFounderThatNeverReportsIsReplacedAfterAnOrdinaryRestart(t *testing.T) {
	verify.Slow(t)
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.Start()
				w.Cut(func(provisioning.ExternalKey) bool { return true })
				require.NoError(t, w.Put("acme", database(size)))
				time.Sleep(30 * time.Second)
				dud := w.get("acme").Controller.Billed()[0].Key
				w.Cut(func(key provisioning.ExternalKey) bool { return key == dud })
				w.Start()
				within(t, 6*time.Hour, "the quorum is founded", func() bool { return w.Conditions()["acme"].State == condition.Ready })
			})
		})
	}
}
