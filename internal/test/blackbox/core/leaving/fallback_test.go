// This file tests bad specs, halts and the spec that they bring back.

package leaving_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// Every node with the new image gets ready and dies a few minutes later. Such losses count for
// HaltAfter, so the group has to end up with the old image.
//
// After https://github.com/skypilot-org/skypilot/issues/4312
func TestImageThatCrashesAfterMinutes(t *testing.T) {
	w := newWorld(t, group("w", 3, recommended)).up()
	w.onReady = func(m *machine) {
		if m.Image == "v2" {
			w.after(8*time.Minute, func() { w.lose(m, "out of memory") })
		}
	}
	w.setImage("v2")
	w.run(day)
	assert.True(t, w.halted() && w.serving("v1") == 3, "after a day: halted %v, %d of 3 nodes work, %d machines rented with the bad image", w.halted(), w.serving(""), w.rented("v2"))
}

// The new image has a typing error, so the provider refuses every create. The rollout has to
// halt, and the group has to stay complete while it loses a spot machine every two hours.
//
// After https://github.com/hashicorp/nomad/issues/10465
func TestImageThatDoesNotExist(t *testing.T) {
	w := newWorld(t, group("w", 10, recommended))
	w.Config.Backend = noSuchImage{w}
	w.up()
	w.OnCall = failing(provisioning.CreateLease, "v2", fakebackend.Rejected())
	w.setImage("v2")
	for i := range 10 {
		w.run(2 * time.Hour)
		w.lose(w.in(slot(i)), "spot")
	}
	w.run(4 * time.Hour)
	assert.True(t, w.halted(), "no halt after %d refused creates of the canary", w.Cloud.Calls("w-10", provisioning.CreateLease))
	assert.True(t, w.serving("") == 10, "%d of 10 nodes work after a day", w.serving(""))
}

// noSuchImage says of each create that the world refuses that its spec is invalid.
type noSuchImage struct{ *world }

func (b noSuchImage) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	result, err := b.world.CreateLease(ctx, req)
	if errors.Is(err, provisioning.ErrRejected) {
		err = fmt.Errorf("%w: %w", err, provisioning.ErrInvalidSpec)
	}
	return result, err
}

// All old nodes are gone and the new image has worked for three days. One slot was sold out all
// that time. Then a package mirror is down for ten minutes. That is no reason to go back to the
// old image, which has been deleted meanwhile.
//
// After https://github.com/hashicorp/nomad/issues/10881
func TestLateFailuresUndoAGoodRollout(t *testing.T) {
	verify.Slow(t)
	w := newWorld(t, group("w", 6, recommended)).up()
	soldOut, mirrorDown := true, false
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		switch {
		case c.Kind == provisioning.CreateLease && c.Key.Node == "w-5" && soldOut:
			return fakebackend.OutOfCapacity()
		case c.Kind == provisioning.CreateLease && c.Spec.Shape.Image == "v1", c.Kind == provisioning.StartBootstrap && mirrorDown:
			return fakebackend.Rejected()
		}
		return c.Outcome
	}
	w.setImage("v2")
	w.run(3 * day)
	require.True(t, w.serving("v1") == 0 && w.serving("v2") >= 5, "only the new image runs")
	mirrorDown = true
	w.lose(w.in("w-0"), "spot")
	w.run(10 * time.Minute)
	soldOut, mirrorDown = false, false
	w.setCount("w", 12)
	w.run(day)
	assert.True(t, w.serving("v2") == 12, "a day after all trouble has ended, %d of 12 nodes work; halted: %v", w.serving(""), w.halted())
}

// The provider refuses every create for hours because the credentials have expired.
func TestRefusedCredentialsHaltNothing(t *testing.T) {
	w := newWorld(t, group("w", 3, recommended)).up()
	w.OnCall = failing(provisioning.CreateLease, "", fakebackend.Rejected())
	w.setImage("v2")
	w.run(8 * time.Hour)
	w.OnCall = nil
	w.run(time.Hour)
	assert.True(t, w.serving("v2") == 3, "%v", w.c.ExplainCluster())
}

// An image that dies young is taken back in a group of any size.
func TestYoungDeathsHaltEveryGroup(t *testing.T) {
	for _, count := range []int{1, 2, 5, 20} {
		for _, life := range []time.Duration{3, 5, 9} {
			w := newWorld(t, group("w", count, recommended)).up()
			w.onReady = func(m *machine) {
				if m.Image == "v2" {
					w.after(life*time.Minute, func() { w.lose(m, "out of memory") })
				}
			}
			w.setImage("v2")
			w.run(4 * time.Hour)
			assert.True(t, w.halted() && w.serving("v1") == count, "%d nodes that live for %d minutes: %v", count, life, w.c.ExplainCluster())
		}
	}
}

// A backend refuses the new image without saying why. The group keeps its budget and comes to rest.
func TestPlainRefusalKeepsTheFleet(t *testing.T) {
	verify.Slow(t)
	for _, count := range []int{1, 2, 6} {
		for _, policy := range []provisioning.Rollout{recommended, {Surge: 1}, {Surge: 2, HaltAfter: 3}, {Surge: 1, MaxUnavailable: 1, HaltAfter: 3}} {
			w := newWorld(t, group("w", count, policy)).up()
			w.OnCall = failing(provisioning.CreateLease, "v2", fakebackend.Rejected())
			w.setImage("v2")
			w.run(time.Hour)
			for _, live := range w.Cloud.Machines() {
				w.lose(w.Host(live.Key), "spot")
			}
			w.run(8 * time.Hour)
			assert.True(t, w.serving("v1") >= count-int(policy.MaxUnavailable) && w.rented("v1") <= 2*count+1,
				"%d with %+v: %d work, %d were rented", count, policy, w.serving("v1"), w.rented("v1"))
			w.OnCall = nil
			w.run(2 * time.Hour)
			assert.True(t, w.serving("v2") == count && w.Cloud.LiveTotal() == count, "%v", w.c.ExplainCluster())
		}
	}
}

// A halt brings back the latest image that has lasted, also if the bad one comes with a restart.
func TestFallbackIsTheLatestProvenSpec(t *testing.T) {
	for rest, fallback := range map[time.Duration]string{20 * time.Minute: "v1", 2 * time.Hour: "v2"} {
		w := newWorld(t, group("w", 2, recommended)).up()
		w.onReady = func(m *machine) {
			if m.Image == "v3" {
				w.after(time.Minute, func() { w.lose(m, "out of memory") })
			}
		}
		w.setImage("v2")
		w.run(20 * time.Minute)
		w.stop()
		w.run(rest - 20*time.Minute)
		w.start()
		w.setImage("v3")
		w.run(4 * time.Hour)
		assert.True(t, w.halted() && w.in("w-0").Image == fallback, "after %v the halt brings back %s", rest, w.in("w-0").Image)
	}
}

// crashAfter lets the nodes of later images live for these minutes, in turn. The last value
// holds for all further ones.
func (w *world) crashAfter(lives ...time.Duration) {
	w.onReady = func(m *machine) {
		if m.Image != "v1" {
			w.after(lives[0]*time.Minute, func() { w.lose(m, "crashed") })
			lives = lives[min(1, len(lives)-1):]
		}
	}
}

// The attempts that had begun before the halt get ready. That must not end the halt.
func TestHaltIsNotUndone(t *testing.T) {
	w := newWorld(t, group("w", 2, recommended)).up()
	w.crashAfter(1, 3)
	w.setImage("v2")
	w.run(day)
	assert.Equal(t, 2, w.serving("v1"))
	assert.Equal(t, 2, w.Cloud.LiveTotal())
}

// A correction comes in the middle of the rollout, and is bad too. v2 has never worked.
func TestFallbackAfterTwoBadImages(t *testing.T) {
	w := newWorld(t, group("w", 5, recommended)).up()
	w.crashAfter(9, 9, 9, 1)
	w.setImage("v2")
	w.run(7 * time.Minute)
	w.setImage("v3")
	w.run(day)
	assert.Equal(t, 5, w.serving("v1"))
	assert.Equal(t, 5, w.Cloud.LiveTotal())
}

// The canary leaves after StableAfter, 12 minutes into its trial of 30.
func TestWhatHaltsACanaryOnTrial(t *testing.T) {
	for name, row := range map[string]struct {
		end         func(*world, *machine)
		spot, halts bool
	}{
		"lost":           {func(w *world, m *machine) { w.lose(m, "crashed") }, true, true},
		"suspected":      {(*world).suspect, false, true},
		"replaced":       {func(w *world, m *machine) { w.tell(provisioning.ReplaceRequested, m) }, false, true},
		"vanished":       {func(w *world, m *machine) { w.Cloud.Remove(m.Key.Node) }, false, true},
		"taken silently": {func(w *world, m *machine) { w.Cloud.Remove(m.Key.Node) }, true, false},
		"retired":        {func(w *world, m *machine) { w.tell(provisioning.RetireRequested, m) }, false, false},
		"noticed":        {func(w *world, m *machine) { w.notice(m, 2*time.Minute) }, true, false},
		"taken during a downtime": {func(w *world, m *machine) {
			w.notice(m, 2*time.Minute)
			w.run(time.Second)
			w.restart(5 * time.Minute)
		}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			g := group("w", 3, provisioning.Rollout{Surge: 1, MinReadySeconds: 1800, HaltAfter: 1})
			g.Shape.Interruptible = row.spot
			w := newWorld(t, g).up()
			w.setImage("v2")
			w.run(bootTime + 12*time.Minute)
			canary := w.in("w-3")
			row.end(w, canary)
			w.run(4 * time.Hour)
			require.False(t, w.exists(canary))
			assert.Equal(t, row.halts, w.halted())
			assert.Equal(t, !row.halts, w.c.Status().Converged)
		})
	}
}

func TestEventSaysWhenTheOldImageMayGo(t *testing.T) {
	w := newWorld(t, group("w", 2, recommended)).up()
	var changes []string
	w.onEvent = func(e provisioning.Event) {
		if e.Kind == provisioning.EventFallbackChanged {
			changes = append(changes, e.String())
		}
	}
	w.setImage("v2")
	w.run(33 * time.Minute) // the canary has left, and w-0 was ready after four minutes
	require.Empty(t, changes)
	w.run(10 * time.Minute)
	require.Len(t, changes, 1)
	assert.Regexp(t, `^FallbackChanged w: .*v1.*v2`, changes[0])
}
