package status

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// The counts are recorded while no page is open.
func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, fakebackend.Config{}, group("w", 2))
		h, start := Handler(c.Controller), time.Now().UnixMilli()
		defer c.run()()
		require.NoError(t, c.WaitConverged(t.Context(), 1))
		time.Sleep(time.Hour)
		require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("w").Count = 3 }))
		require.NoError(t, c.WaitConverged(t.Context(), 2))
		time.Sleep(time.Hour)
		require.Equal(t, []point{{start}, {start + 1000, 2, 2, 2, 2}, {start + 3_601_000, 3, 3, 3, 3}}, read(t, h).History)
	})
}

func TestHistoryIsBounded(t *testing.T) {
	var r chart
	for i := range 10 * maxPoints {
		r.add(time.Unix(int64(i), 0), counts{int64(i)})
		require.LessOrEqual(t, len(r.History), maxPoints)
		require.Equal(t, int64(i), r.History[len(r.History)-1][1])
		require.Zero(t, r.History[0][0], "the beginning is kept")
	}
	r.add(time.Unix(10_000, 0), counts{10*maxPoints - 1})
	require.Equal(t, int64(10*maxPoints-1)*1000, r.History[len(r.History)-1][0], "nothing has changed")
	r.add(time.Unix(0, 0).Add(2*day), counts{})
	require.Len(t, r.History, 2, "one point before the last 24 hours says how it began")
}

func TestEventsAreGrouped(t *testing.T) {
	var r recorder
	at := time.Now()
	tell := func(kind provisioning.EventKind, node provisioning.LogicalNodeID, reason string) {
		r.onEvent(provisioning.Event{Kind: kind, Node: node, Attempt: 1, Reason: reason, At: at})
	}
	for range 1000 {
		tell(provisioning.EventReady, "w-0", "")
		tell(provisioning.EventAttemptFailed, "w-1", "sold out")
		tell(provisioning.EventStage, "w-1", "")
	}
	tell(provisioning.EventAttemptFailed, "w-2", "no route")
	at = at.Add(time.Minute)
	tell(provisioning.EventReady, "w-3", "")
	_, events := r.read()
	var texts []string
	for _, e := range events {
		texts = append(texts, e.Text)
	}
	require.Equal(t, []string{"Ready w-3#1", "AttemptFailed w-2#1: no route", "AttemptFailed w-1#1: sold out", "Ready w-0#1"}, texts)
	require.Equal(t, []int{1, 1, 1000, 1000}, []int{events[0].Slots, events[1].Slots, events[2].Slots, events[3].Slots})
	require.Equal(t, []bool{false, true, true, false}, []bool{events[0].Bad, events[1].Bad, events[2].Bad, events[3].Bad})

	for range 2 * maxEvents {
		at = at.Add(time.Minute)
		tell(provisioning.EventReady, "w-3", "")
	}
	require.Len(t, r.events, maxEvents)
}

func TestEventsKeepTheOrderOfActions(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		for _, path := range []string{"/retire?id=w-0", "/pause", "/resume", "/retire?id=w-3", "/pause", "/resume", "/resize?id=w&count=0"} {
			f.post(path)
			elapse(5 * time.Second)
		}
		story := ""
		for _, e := range read(t, f.page).Events {
			story = e.Text + "\n" + story
		}
		require.Regexp(t, `(?s)retire w-0.*Deleting w-0.*Ready w-0.*Paused.*Resumed.*retire w-3.*Deleting w-3.*Ready w-3.*Paused.*Resumed.*Error in resize w`, story)
	})
}

func TestGoodNewsDoesNotPushFailuresOut(t *testing.T) {
	var r recorder
	at := time.Now()
	// tell adds lines, a minute apart, and returns how many of all lines are failures.
	tell := func(lines int, kind provisioning.EventKind) (failures int) {
		for range lines {
			at = at.Add(time.Minute)
			r.onEvent(provisioning.Event{Kind: kind, Node: "w-0", At: at})
		}
		for _, e := range r.events {
			if e.Bad {
				failures++
			}
		}
		return failures
	}
	require.Equal(t, maxEvents, tell(100, provisioning.EventAttemptFailed))
	last := at
	require.Equal(t, maxFailures, tell(100, provisioning.EventReady), "half of the lines are for what happens now")
	require.Equal(t, last, r.events[maxFailures-1].At, "the latest failures stay")
	require.Zero(t, tell(24*60, provisioning.EventReady), "but only for a day")
}
