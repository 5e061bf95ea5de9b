package defaults_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

func quorum(count int, image string) clusters.Groups {
	return clusters.Groups{"db": servers(count, image, clusterworld.Quorum)}
}

func TestAHeadComesBackIfItsNewSpecIsSoldOut(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(headAndWorker("v1"))
		w.soldOut.Store("v2")
		require.NoError(t, w.Put("c", headAndWorker("v2")))
		time.Sleep(15 * time.Minute)
		assert.Equal(t, 1, w.count("head", members.Up))
		assert.Equal(t, condition.RolloutHalted, w.cluster().Condition.Reason)
	})
}

func TestAQuorumGetsItsFirstSlotBackIfTheNewSpecIsSoldOut(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(quorum(3, "v1"))
		w.soldOut.Store("v2")
		require.NoError(t, w.Put("c", quorum(3, "v2")))
		short := 0
		for range 4 * 60 {
			time.Sleep(time.Minute)
			short += 3 - w.count("db", members.Up)
		}
		verify.AtMost(t, "minutes without a member in four hours", short, 20)
	})
}

// The image v2 converts the data, so that v1 must never run on it again. v2 is sold out after some members have got it.
func TestAShortageRollsNoConvertedQuorumBack(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct{ count, converted int }{{3, 1}, {3, 2}, {5, 4}} {
		t.Run(fmt.Sprint(c.converted, " of ", c.count), func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				var converted atomic.Int32
				w.serve = func(ctx context.Context, p *memberstest.Process) {
					if p.Spec.Shape.Image == "v1" {
						assert.Zero(t, converted.Load(), "%s joins converted data with the old image", p.Key.Node)
					} else if int(converted.Add(1)) == c.converted {
						w.soldOut.Store("v2")
					}
					<-ctx.Done()
				}
				w.begin(quorum(c.count, "v1"))
				require.NoError(t, w.Put("c", quorum(c.count, "v2")))
				time.Sleep(3 * time.Hour)
				require.EqualValues(t, c.converted, converted.Load())

				w.soldOut.Store("")
				time.Sleep(3 * time.Hour)
				key := w.keyOf("db-0")
				w.Machines.PowerOff(key)
				w.cluster().Controller.Lost(key.Token(), "its disk has failed")
				time.Sleep(2 * time.Hour)
				assert.Equal(t, c.count, w.count("db", members.Up))
			})
		})
	}
}

func TestATaskWaitsForASidecarWhoseNewSpecIsSoldOut(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.serve = func(ctx context.Context, p *memberstest.Process) {
			if p.Key.Node == "cache-0" {
				<-ctx.Done()
			} else {
				time.Sleep(45 * time.Minute)
			}
		}
		groups := func(image string) clusters.Groups {
			task := needs("cache")
			task.Task = &members.Task{MaxDuration: -1}
			return clusters.Groups{"job": servers(1, image+"-job", task), "cache": servers(1, image, members.Group{Sidecar: true})}
		}
		w.begin(groups("v1"))
		_, err := w.Await("c")
		require.NoError(t, err)
		time.Sleep(time.Hour)

		w.soldOut.Store("v2")
		require.NoError(t, w.Put("c", groups("v2")))
		time.Sleep(20 * time.Minute)
		assert.Zero(t, w.cluster().Controller.Driver().StatusOf("cache").Halted)
		w.soldOut.Store("")
		_, err = w.Await("c")
		assert.NoError(t, err)
	})
}

func TestAClusterWhoseCommandsIgnoreSIGTERMIsDeletedInAnHourForEachStage(t *testing.T) {
	for _, head := range []members.Group{clusterworld.Plain, clusterworld.Quorum} {
		play(t, func(t *testing.T, w *world) {
			w.serve = func(_ context.Context, p *memberstest.Process) { w.linger(p) }
			w.begin(clusters.Groups{"head": servers(1, "v1", head), "worker": servers(1, "v1", needs("head"))})
			require.Equal(t, 2, w.Cloud.LiveTotal())
			require.NoError(t, w.Delete(t.Context(), "c"))
			time.Sleep(2*time.Hour + 10*time.Minute)
			assert.Zero(t, w.Cloud.LiveTotal())
		})
	}
}
