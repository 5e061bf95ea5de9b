// This file tests how the members of a quorum restart when the group that they need has a new address.

package deploys

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// headedDatabase is a quorum whose members work only if they were started with the address of the present head.
type headedDatabase struct {
	*world
	groups  groups
	head    sync.Map // has the address of each head that runs
	members sync.Map // has the process of each member that is past its start, by its key
}

// foundWithHead returns a database that is up. A member needs 20 seconds to start, and its check passes if it is among at
// least so many voters that work.
func (w *world) foundWithHead(size, voters int) *headedDatabase {
	d := &headedDatabase{world: w}
	w.define("head", func(ctx context.Context, p *process) bool {
		d.head.Store(p.Env["SWACTOR_HOST"], true)
		defer d.head.Delete(p.Env["SWACTOR_HOST"])
		return hangs(ctx, p)
	})
	w.define("member", func(ctx context.Context, p *process) bool {
		if takes(20*time.Second)(ctx, p) {
			d.members.Store(p.Key, p)
			defer d.members.Delete(p.Key)
			<-ctx.Done()
		}
		return false
	})
	w.define("votes", func(_ context.Context, p *process) bool {
		return d.works(p.Key) && d.working() >= voters && !w.checksFail.Load()
	})
	db := w.database(size, "member")
	db.Members.Needs = []provisioning.NodeGroupID{"head"}
	db.Members.Program.Health = []string{"votes"}
	head := servers(1, "head")
	head.Members.Program.Health = nil
	d.groups = groups{"db": db, "head": head}
	w.settle(d.groups)
	return d
}

func (d *headedDatabase) works(member provisioning.ExternalKey) bool {
	p, runs := d.members.Load(member)
	if !runs {
		return false
	}
	_, reachesHead := d.head.Load(p.(*process).Env["SWACTOR_HOSTS_HEAD"])
	return reachesHead
}

func (d *headedDatabase) working() (n int) {
	for key := range d.members.Range {
		if d.works(key.(provisioning.ExternalKey)) {
			n++
		}
	}
	return n
}

// loseHead lets the machine of the first head vanish, and tells the controller after a delay.
func (d *headedDatabase) loseHead(unnoticed time.Duration) {
	head := d.started("head")[0]
	d.preempt(head)
	time.Sleep(unnoticed)
	d.controller().Lost(head.Key.Token(), "its host has failed")
}

// requireBackSoon requires that all members work within a minute of the start of a new head. One after the other,
// three members would need that long for their starts alone.
func (d *headedDatabase) requireBackSoon(size int) {
	d.T.Helper()
	d.awaitStart("head", 2, time.Hour)
	time.Sleep(time.Minute)
	require.Equal(d.T, size, d.working())
	d.wait()
	require.Len(d.T, d.started("member"), 2*size)
}

// The members really are down without their head, and their check says so. If it needs a majority, as that of etcd does,
// the first member to restart cannot pass alone, so it would use up its two minutes while the database is down.
func TestMembersThatFailSinceTheirHeadWentRestartTogether(t *testing.T) {
	for _, c := range []struct{ size, voters int }{{3, 2}, {5, 3}, {7, 4}, {3, 3}, {5, 1}} {
		t.Run(fmt.Sprintf("%d members, of which the check needs %d", c.size, c.voters), func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				d := w.foundWithHead(c.size, c.voters)
				d.loseHead(0)
				d.requireBackSoon(c.size)
			})
		})
	}
}

func TestMembersRestartTogetherHoweverTheirHeadWent(t *testing.T) {
	for name, moveHead := range map[string]func(*headedDatabase){
		"its loss is noticed late": func(d *headedDatabase) { d.loseHead(4 * time.Minute) },
		"it gets a new image": func(d *headedDatabase) {
			head := d.groups["head"]
			head.Machines.Shape.Image = "new"
			d.groups["head"] = head
			d.apply(d.groups)
		},
		"the service restarts before its successor comes": func(d *headedDatabase) {
			d.isSoldOut.Store(true)
			d.loseHead(0)
			time.Sleep(3 * time.Minute)
			d.Start()
			time.Sleep(3 * time.Minute)
			d.isSoldOut.Store(false)
		},
		"it is lost while the service is down": func(d *headedDatabase) {
			require.NoError(d.T, d.Stop())
			d.preempt(d.started("head")[0])
			time.Sleep(3 * time.Minute)
			d.Start()
		},
		"the check was broken for a while before": func(d *headedDatabase) {
			d.checksFail.Store(true)
			time.Sleep(time.Minute)
			d.checksFail.Store(false)
			time.Sleep(time.Minute)
			d.loseHead(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				d := w.foundWithHead(3, 2)
				moveHead(d)
				d.requireBackSoon(3)
			})
		})
	}
}

// These members work without their head, so only their broken check makes them look down. The new process has not seen
// that the check failed first.
func TestMembersWhoseCheckBrokeBeforeTheirHeadWentRestartInTurn(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		db := w.database(3, "v1")
		db.Members.Needs = []provisioning.NodeGroupID{"head"}
		head := servers(1, "head")
		head.Members.Program.Health = nil
		w.settle(groups{"db": db, "head": head})
		w.checksFail.Store(true)
		time.Sleep(time.Minute)

		w.isSoldOut.Store(true)
		lost := w.started("head")[0]
		w.preempt(lost)
		w.controller().Lost(lost.Key.Token(), "its host has failed")
		time.Sleep(time.Minute)
		w.Start()
		w.isSoldOut.Store(false)

		require.Equal(t, 2, w.fewestUp(20*time.Minute))
		require.Len(t, w.started("v1"), 6)
	})
}

// These members work without their head, and their check asks for all three, so it fails on the others while one restarts.
func TestMembersThatOutliveTheirHeadRestartInTurnAlthoughEachRestartFailsAllChecks(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v1", w.warmsUp(30*time.Second))
		w.define("all are up", func(context.Context, *process) bool { return w.up() == 3 })
		db := w.database(3, "v1")
		db.Members.Needs = []provisioning.NodeGroupID{"head"}
		db.Members.Program.Health = []string{"all are up"}
		head := servers(1, "head")
		head.Members.Program.Health = nil
		w.settle(groups{"db": db, "head": head})

		w.isSoldOut.Store(true)
		lost := w.started("head")[0]
		w.preempt(lost)
		w.controller().Lost(lost.Key.Token(), "its host has failed")
		time.Sleep(time.Minute)
		w.isSoldOut.Store(false)

		require.Equal(t, 2, w.fewestUp(20*time.Minute))
		require.Len(t, w.started("v1"), 6)
	})
}

// The command of the head keeps running but no longer serves, which only its check shows, until its machine is given up.
// This is the remedy of the changelog.
func TestMembersRestartTogetherIfTheCheckOfTheirHeadShowsItsFailure(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		d := w.foundWithHead(3, 2)
		w.define("head serves", func(_ context.Context, p *process) bool {
			_, serves := d.head.Load(p.Env["SWACTOR_HOST"])
			return serves
		})
		d.groups["head"].Members.Program.Health = []string{"head serves"}
		w.settle(d.groups)
		d.head.Delete(w.started("head")[0].Env["SWACTOR_HOST"])
		time.Sleep(4 * time.Minute)
		d.loseHead(0)
		d.requireBackSoon(3)
	})
}

// These members work without their head, which moves without an outage. A check that asks for the head or for all members
// would make them look down, so they would restart together. These two checks are the remedy of the changelog.
func TestMembersThatWorkWithoutTheirHeadRestartInTurnIfTheirCheckSaysSo(t *testing.T) {
	for name, voters := range map[string]int{"it asks for the member": 1, "it asks for a majority": 2} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.define("v1", w.warmsUp(30*time.Second))
				w.define("votes", func(_ context.Context, p *process) bool {
					_, serves := w.serving.Load(p.Key)
					return serves && w.up() >= voters
				})
				db := w.database(3, "v1")
				db.Members.Needs = []provisioning.NodeGroupID{"head"}
				db.Members.Program.Health = []string{"votes"}
				w.define("head", hangs)
				head := servers(1, "head")
				head.Members.Program.Health = nil
				head.Machines.Rollout.Surge = 1
				w.settle(groups{"db": db, "head": head})

				head.Machines.Shape.Image = "new"
				w.apply(groups{"db": db, "head": head})
				require.Equal(t, 2, w.fewestUp(10*time.Minute))
				require.GreaterOrEqual(t, len(w.started("v1")), 6)
			})
		})
	}
}
