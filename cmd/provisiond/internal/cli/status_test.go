package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/notices"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/status"
)

func printed(t *testing.T, cluster *statusView, slots []slotView, all bool) string {
	var out strings.Builder
	require.NoError(t, printStatus(&out, cluster, slots, all))
	return out.String()
}

func TestStatusOfAThousandMachinesFitsOnAScreen(t *testing.T) {
	slots := make([]slotView, 1000)
	for i := range slots {
		s := &slots[i]
		*s = slotView{Node: fmt.Sprint("ci-", i), Group: "ci", State: "ready", Activity: "busy"}
		s.Machine.ID, s.Machine.Address, s.Summary = fmt.Sprint("i-", i), "10.0.0.1:22", s.Node+": ready"
		if i >= 600 {
			s.State, s.Activity, s.Summary = "booting", "", s.Node+": boots"
		}
	}
	slots[7].CrashLoop, slots[7].Failure = 4, "the agent has exited"
	slots[999].State, slots[999].Summary, slots[999].Machine.Address = "failed", "ci-999: no disk", "10.0.0.1:2222"
	cluster := new(statusView)
	cluster.Status.RunID, cluster.Status.Billed, cluster.Badge.Text = "lab", 1000, "needs attention"
	assert.Equal(t, `lab: needs attention. 1000 machines are billed.

GROUP  SLOTS  STATES
ci     1000   599 busy, 399 booting, 1 failed, 1 in a crash loop

SLOT    MACHINE  ADDRESS        AGENT  WORK  STATE
ci-7    i-7      10.0.0.1       -      busy  ready; the last 4 machines have failed: the agent has exited
ci-600  i-600    10.0.0.1       -      -     boots
ci-601  i-601    10.0.0.1       -      -     boots
ci-602  i-602    10.0.0.1       -      -     boots
ci-999  i-999    10.0.0.1:2222  -      -     no disk

995 of 1000 slots are not listed; "provisiond status -all" lists each with its machine.
`, printed(t, cluster, slots, false))
	assert.Equal(t, 1000, strings.Count(printed(t, cluster, slots, true), " i-"))
	assert.Equal(t, maxRows, strings.Count(printed(t, cluster, slots[:maxRows], false), " i-"))
}

func TestStatusMarksOnlyWhatColorsTheBadge(t *testing.T) {
	cluster := &statusView{Attention: []notices.Line{
		{Urgency: notices.Red, Text: "The cluster is paused"},
		{Urgency: notices.Amber, State: "failed", Slots: 3, Text: "w-0: waiting 2s more to restart [R3 await-restart]"},
		{Text: "A job waits in ci"},
		{State: "booting", Slots: 1, Text: "w-4: waiting for the bootstrap [R15 await-bootstrap]"},
	}}
	_, lines, _ := strings.Cut(printed(t, cluster, nil, false), "\n")
	assert.Equal(t, "! The cluster is paused\n! 3 slots are like w-0: waiting 2s more to restart\n- A job waits in ci\n", lines)
}

func TestStatusDoesNotGuessWhichMachinesAreIdle(t *testing.T) {
	cluster := &statusView{Pools: []pool.Stats{{Group: "ci", Serving: true, QueueUnknown: true, Idle: 1}}}
	out := printed(t, cluster, []slotView{{Node: "ci-0", Group: "ci", State: "ready"}, {Node: "db-0", Group: "db", State: "ready"}}, false)
	assert.Regexp(t, `\nci +\? +\? +\? +0 `, out)
	assert.Regexp(t, `\nci-0( +-){3} +\? *\ndb-0( +-){4}`, out)
}

func TestAFailedTaskHidesNoOtherFaultFromACheck(t *testing.T) {
	cluster := &statusView{Attention: []notices.Line{{Urgency: notices.Red, Group: "job", Text: "The task job has failed"}}, tasks: make(taskList, 1)}
	cluster.Badge.Text, cluster.Badge.Urgency = "needs attention", notices.Red
	task := &cluster.tasks[0]
	task.Group, task.State, task.Result.Failure = "job", progress.Failed, "it has exited"
	assert.EqualError(t, cluster.check(), "somebody has to act: the task job has failed")

	cluster.Attention = append(cluster.Attention, notices.Line{Urgency: notices.Red, Group: "db", Text: "The quorum db has no majority. Their disks stay"})
	assert.EqualError(t, cluster.check(), "somebody has to act: needs attention. The quorum db has no majority\nsomebody has to act: the task job has failed")
}

func TestAHaltForAShortagePassesTheCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.CreateLease && c.Spec.Shape.Image == "rare" {
				return fakebackend.OutOfCapacity()
			}
			return c.Outcome
		}})
		c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: cloud, OnEvent: func(provisioning.Event) {},
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 3}}}})
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		time.Sleep(time.Hour)
		require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups[0].Shape.Image = "rare" }))
		time.Sleep(30 * time.Minute)
		require.NotZero(t, c.Driver().StatusOf("w").ResumesAt)

		page := httptest.NewRecorder()
		status.Handler(c).ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/status.json", nil))
		var cluster statusView
		require.NoError(t, json.Unmarshal(page.Body.Bytes(), &cluster))
		out := printed(t, &cluster, nil, false)
		assert.Contains(t, out, "The rollout of w waits until")
		assert.NotRegexp(t, "provisiond retry|correct the file|haltAfter", out)
		assert.NoError(t, cluster.check(), out)
	})
}
