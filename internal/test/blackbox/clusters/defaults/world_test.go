// The tests of this package run managers that set nothing optional, with the real keeper and phonehome.
package defaults_test

import (
	"context"
	"io"
	"log"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard)
	os.Exit(m.Run())
}

// everyImage is the value of world.soldOut in a shortage of all machines.
const everyImage = "*"

// world has one cluster "c", unless a test adds more.
type world struct {
	*clusterworld.World
	soldOut atomic.Value // an image

	// serve and check replace the two commands of a group unless they are nil.
	serve func(context.Context, *memberstest.Process)
	check func(*memberstest.Process) (passes bool)
}

// play tells a story whose service does not run yet.
func play(t *testing.T, story func(*testing.T, *world)) {
	cryptotest.SetGlobalRandom(t, verify.Seed()) // the jitter of each delay depends on the run ID
	synctest.Test(t, func(t *testing.T) {
		w := new(world)
		w.World = clusterworld.New(t, w.answer)
		w.Exec = w.exec
		story(t, w)
	})
}

func (w *world) answer(c fakebackend.Call) fakebackend.Outcome {
	if image := w.soldOut.Load(); c.Kind == provisioning.CreateLease && (image == everyImage || image == c.Spec.Shape.Image) {
		return fakebackend.OutOfCapacity()
	}
	return c.Outcome
}

func (w *world) exec(ctx context.Context, p *memberstest.Process) (status int) {
	switch {
	case p.Args[0] == "check":
		if w.check != nil && !w.check(p) {
			return 1
		}
	case w.serve != nil:
		w.serve(ctx, p)
	default:
		<-ctx.Done()
	}
	return 0
}

func servers(count int, image string, kind members.Group) clusters.Group {
	g := clusterworld.Group(count, "serve", kind)
	g.Machines.Shape.Image = image
	return g
}

func needs(group provisioning.NodeGroupID) members.Group {
	return members.Group{Needs: []provisioning.NodeGroupID{group}}
}

func oneServer() clusters.Groups {
	return clusters.Groups{"web": servers(1, "v1", clusterworld.Plain)}
}

// begin starts the service, and lets the cluster run for long enough to trust its spec.
func (w *world) begin(groups clusters.Groups) {
	w.Start()
	require.NoError(w.T, w.Put("c", groups))
	time.Sleep(40 * time.Minute)
}

func (w *world) cluster() clusters.Cluster {
	c, err := w.Get("c")
	require.NoError(w.T, err)
	return c
}

// count returns how many members of a group are in a state.
func (w *world) count(group provisioning.NodeGroupID, state members.State) int {
	all := members.List(w.cluster().Controller, group)
	return len(slices.DeleteFunc(all, func(m members.Member) bool { return m.State != state }))
}

// keyOf returns the key of the machine in a slot.
func (w *world) keyOf(slot provisioning.LogicalNodeID) provisioning.ExternalKey {
	machines := w.Cloud.Machines()
	return machines[slices.IndexFunc(machines, func(m fakebackend.Machine) bool { return m.Key.Node == slot })].Key
}

func (w *world) exists(key provisioning.ExternalKey) bool { return w.Cloud.LiveKey(key) > 0 }

// gone returns how many of these machines the provider no longer has.
func (w *world) gone(machines []fakebackend.Machine) int {
	return len(slices.DeleteFunc(slices.Clone(machines), func(m fakebackend.Machine) bool { return w.exists(m.Key) }))
}

// countsAsReady reports whether a machine is the only one, and the controller takes it for ready.
func (w *world) countsAsReady(key provisioning.ExternalKey) bool {
	return w.exists(key) && w.Cloud.LiveTotal() == 1 && w.cluster().Controller.Status().Ready > 0
}

// linger lets a command go on until its machine is gone, as when it has a long job to finish.
func (w *world) linger(p *memberstest.Process) {
	for w.exists(p.Key) && w.T.Context().Err() == nil {
		time.Sleep(5 * time.Second)
	}
}

func everyMachine(provisioning.ExternalKey) bool { return true }
