// This file tests that the warnings of a keeper begin and end with their causes.

package waits_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

const keepsExiting = "keeps exiting on 1 of 1 machines"

func (w *world) breakHead(runTime time.Duration) {
	w.begin(clusters.Groups{"head": servers(1, clusterworld.Plain)})
	w.let("serve", exits(1, runTime))
	w.until("warning", func() bool { return strings.Contains(w.concernsOf("head"), keepsExiting) })
}

func (w *world) repairHead() {
	w.let("serve", nil)
	w.until("repair", func() bool { return members.List(w.cluster().Controller, "head")[0].State == members.Up })
}

func TestTheWarningAboutExitsEndsWithTheRepair(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.breakHead(0)
		time.Sleep(3 * time.Minute)
		w.repairHead()
		time.Sleep(20 * time.Second)
		require.Empty(t, w.concernsOf("head"))
		require.Equal(t, condition.Ready, w.conditionOf("head").State)
	})
}

func TestTheWarningAboutExitsDoesNotReturnWithASilence(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.breakHead(0)
		w.repairHead()
		time.Sleep(5 * time.Minute)
		require.True(t, w.Machines.SetSilent(w.keyOf("head-0"), true))
		time.Sleep(time.Minute)
		require.NotContains(t, w.concernsOf("head"), keepsExiting)
	})
}

func TestTheWarningAboutExitsLastsWhileTheCommandWorksInBetween(t *testing.T) {
	for _, runTime := range []time.Duration{6 * time.Second, 20 * time.Second, 3 * time.Minute} {
		t.Run(runTime.String(), func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.breakHead(runTime)
				for range 8 * 60 {
					time.Sleep(time.Second)
					require.Contains(t, w.concernsOf("head"), keepsExiting)
				}
			})
		})
	}
}

// The controller then reports that the suspicion has ended, which alone would read as a recovery.
func TestAMachineThatIsExcusedIsSaidToBeStillDown(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.breakHead(0)
		time.Sleep(2 * time.Minute)
		keeper, _ := core.As[core.Supervisor](w.cluster().Controller.Tenant("head"))
		saysSo := func(e core.CommandEvent) bool { return e.IsFailure && strings.Contains(e.Text, "head-0 is still down") }
		require.True(t, slices.ContainsFunc(keeper.Events(), saysSo), "%v", keeper.Events())
	})
}

func TestATaskThatStartsAgainAfterFailuresHasAConcern(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.let("job", exits(7, 8*time.Second))
		w.apply(clusters.Groups{"job": task(members.Task{MaxRestarts: 100})}, 0)
		failures := func() int { return members.ResultOf(w.cluster().Controller, "job").Failures }
		w.until("failure", func() bool { return failures() > 0 })
		w.until("further failures", func() bool {
			require.Contains(t, w.concernsOf("job"), "job-0 has exited with status 7")
			return failures() >= 4
		})

		w.let("job", nil)
		time.Sleep(2 * time.Minute)
		require.Empty(t, w.concernsOf("job"), "this try works")
	})
}

// export writes outputs, and ends after a minute.
func export(ctx context.Context, p *memberstest.Process) int {
	if p.WriteFile(p.Env["SWACTOR_OUTPUTS"]+"/result", []byte("42")) != nil {
		return 1
	}
	return exits(0, time.Minute)(ctx, p)
}

// refuseOutputs begins a task whose outputs are too large for the service.
func (w *world) refuseOutputs(t *testing.T) {
	w.let("job", export)
	w.apply(clusters.Groups{"job": task(members.Task{Outputs: t.TempDir(), MaxOutputs: 1})}, 0)
}

func TestARunThatUploadsDoesNotWaitToRun(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.refuseOutputs(t)
		c := w.cluster().Controller
		keeper, _ := core.As[core.Members](c.Tenant("job"))
		w.until("upload", func() bool { return keeper.Outline(c).Phases["job-0"] == membership.UploadsOutputs })
		require.Equal(t, membership.TaskRuns, keeper.Outline(c).Task.State)
	})
}
