// This file tests random mixes of all reasons to leave.

package leaving_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
)

// Whatever happens, a job that is shorter than DrainTimeout ends, and the group comes to rest.
func TestLeavingAtRandom(t *testing.T) {
	verify.Slow(t)
	runs := verify.Target[uint64](200, 50)
	if testing.Short() {
		runs = 20
	}
	verify.Note(t, "random histories", runs)
	for seed := range runs {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 1))
			policy := provisioning.Rollout{Surge: provisioning.Share(r.IntN(3)), MaxUnavailable: provisioning.Share(r.IntN(2))}
			if policy != (provisioning.Rollout{}) {
				policy.HaltAfter, policy.MinReadySeconds = 3*r.IntN(2), 300*r.IntN(2)
			}
			w := newWorld(t, group("w", 1+r.IntN(6), policy)).up()
			backup := w.backup()
			for range 40 {
				var m *machine
				for i, live := range w.Cloud.Machines() {
					each := w.Host(live.Key)
					if w.serves(each) && r.IntN(2) == 0 {
						each.BusyUntil = w.Now().Add(time.Duration(r.IntN(25)) * time.Minute)
					}
					if r.IntN(i+1) == 0 {
						m = each
					}
				}
				step := r.IntN(16)
				switch {
				case step == 0:
					w.setImage(fmt.Sprint("v", r.IntN(3)))
				case step == 1:
					count := r.IntN(7)
					w.update(func(s *provisioning.ClusterShape) { s.Group("w").Count, s.Group("w").Except = count, nil })
				case step == 2:
					require.NoError(t, w.c.Pause(t.Context()))
				case step == 3:
					require.NoError(t, w.c.PauseAll(t.Context()))
				case step <= 6:
					require.NoError(t, w.c.Resume(t.Context()))
				case step == 7:
					w.stop()
					w.run(time.Duration(r.IntN(3)*r.IntN(60)) * time.Minute)
					w.start()
				case step == 8 && seed%4 == 0 && backup != nil:
					w.Store, backup = backup, nil
					w.start()
				case m == nil:
				case step <= 9:
					w.suspect(m)
				case step == 10:
					w.tell(provisioning.NodeAlive, m)
				case step == 11:
					w.tell(provisioning.RetireRequested, m)
				case step == 12:
					w.tell(provisioning.ReplaceRequested, m)
				case step == 13 && seed%4 != 0:
					w.notice(m, time.Duration(2+r.IntN(2)*r.IntN(200))*time.Minute)
				case step == 14:
					w.update(func(s *provisioning.ClusterShape) { _ = s.Release(m.Key.Node) })
				case seed%4 != 0:
					w.Cloud.Remove(m.Key.Node)
				}
				t.Log(w.Now().Sub(w.began), policy, step, m)
				w.run(time.Second + time.Duration(r.IntN(3)*r.IntN(200))*time.Second)
				require.NoError(t, w.c.Snapshot().Check())
			}
			for range 3 {
				require.NoError(t, w.c.Resume(t.Context()))
				require.NoError(t, w.c.Retry("w"))
				w.run(3 * time.Hour)
			}
			w.expectNoJobKilled()
			s := w.c.Status()
			assert.True(t, s.Converged && w.Cloud.LiveTotal() == s.Desired, "%d machines; %v", w.Cloud.LiveTotal(), w.c.ExplainCluster())
			assert.True(t, seed%4 == 0 || w.serving("") == s.Desired, "%d of %d take work", w.serving(""), s.Desired)
		})
	}
}
