// This file is about what a person reads during a switchover that goes well.

package switchover_test

import (
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// recordHandOvers returns a function that stops the service, and returns what the log has said about hand-overs since this call.
func (w *world) recordHandOvers() func() []string {
	var log strings.Builder
	w.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
	w.restartService(0)
	return func() (lines []string) {
		require.NoError(w.T, w.Stop())
		for _, match := range regexp.MustCompile(`a hand-over (\w+ \w+).* node=(\S+)`).FindAllStringSubmatch(log.String(), -1) {
			lines = append(lines, match[2]+" "+match[1])
		}
		return lines
	}
}

func TestTheLogHasEachHandOver(t *testing.T) {
	verify.Slow(t)
	play(t, "with a restart of the service", 1, func(t *testing.T, w *world) {
		logged := w.recordHandOvers()
		w.put(1, "v2")
		w.advanceTo(fenced)
		w.restartService(10 * time.Second)
		w.reachUnattended(1, "v2")
		assert.Equal(t, []string{"db-0 has begun", "db-0 has ended"}, logged())
	})
	play(t, "the heir is lost", 1, func(t *testing.T, w *world) {
		logged := w.recordHandOvers()
		w.put(1, "v2")
		_, successor := w.advanceTo(fenced)
		w.destroy(successor)
		w.reach("a", 1, "v2")
		assert.Equal(t, []string{"db-0 has begun", "db-0 was abandoned", "db-0 has begun", "db-0 has ended"}, logged())
	})
	play(t, "a successor that fails has nothing to hand over", 1, func(t *testing.T, w *world) {
		logged := w.recordHandOvers()
		w.put(1, "bad")
		w.run(10 * time.Minute)
		assert.Empty(t, logged())
	})
}

func TestAHealthySwitchoverRaisesNoAlarm(t *testing.T) {
	verify.Slow(t)
	withClient := func(image string) clusters.Groups {
		groups := spec(1, image)
		groups["app"] = clusters.Group{
			Machines: provisioning.NodeGroupSpec{Count: 1, Shape: provisioning.NodeShape{Image: "app"}},
			Members:  members.Group{Needs: []provisioning.NodeGroupID{"db"}, Program: &members.Program{Commands: members.Commands{Command: []string{"idle"}}}},
		}
		return groups
	}
	for name, begin := range map[string]func(*world) error{
		"a new image": func(w *world) error { return w.Put("a", withClient("v2")) },
		"a drain": func(w *world) error {
			return w.cluster("a").Controller.Retire(w.Process, w.living("a")[0].key, "drain")
		},
	} {
		play(t, name, 1, func(t *testing.T, w *world) {
			require.NoError(t, w.Put("a", withClient("v1")))
			w.run(3 * time.Minute)
			w.with(func() { w.changeTime = 40 * time.Second })
			require.NoError(t, begin(w))
			said := map[string]bool{}
			for range 8 * time.Minute / time.Second {
				w.tick()
				c := w.cluster("a")
				if len(w.listedUp()) > 0 {
					said[c.Condition.Message] = true
				}
				for _, concern := range append(members.Concerns(c.Controller, "db"), members.Concerns(c.Controller, "app")...) {
					said[concern.Text] = true
				}
			}
			for text := range said {
				assert.NotRegexp(t, "both images|app-0 reports|db has 0 of 1 machines up", text)
			}
			w.with(func() { assert.Equal(t, 2, w.idleStarts, "the client restarts with the new address") })
			assert.Equal(t, condition.Ready, w.Conditions()["a"].State)
		})
	}
}
