package provisioning

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning/internal/format/exactjson"
	"github.com/swactor/provisioning/internal/test/verify"
)

// A snapshot shows the state at its beginning, although nodes are changed,
// removed, restarted and inserted, and groups come and go, between its
// stretches.
func TestProp_G1SnapshotShowsOneMoment(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		generation := uint64(1)
		shape := func() ClusterShape {
			s := ClusterShape{RunID: "r", Generation: generation}
			for _, id := range []NodeGroupID{"v", "w", "x"} {
				if n := rapid.SampledFrom([]int{-1, 0, 1, 3, 8}).Draw(t, "count"); n >= 0 {
					s.Groups = append(s.Groups, NodeGroupSpec{GroupID: id, Count: n,
						Shape: NodeShape{Image: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "image")}})
				}
			}
			return s
		}
		d, err := NewClusterDriver(shape(), Config{})
		require.NoError(t, err)
		d.cluster.snapshot.batchSize = 2
		x, err := NewExecutor(&joiningBackend{}, ExecutorConfig{Deliver: d.Deliver, Go: func(f func()) { f() }})
		require.NoError(t, err)
		live := func() {
			for range rapid.IntRange(0, 3).Draw(t, "passes") {
				_, err := d.DriveNext(now, x)
				require.NoError(t, err)
			}
			if rapid.Bool().Draw(t, "another shape") {
				generation++
				require.NoError(t, d.UpdateDesired(context.Background(), shape()))
			}
			if rapid.IntRange(0, 2).Draw(t, "a pause begins or ends") == 0 {
				set := d.Pause
				if d.Paused() {
					set = d.Resume
				}
				require.NoError(t, set(t.Context()))
			}
			if id := NewLogicalNodeID("w", rapid.IntRange(0, 3).Draw(t, "lost")); d.cluster.state.find(id) != nil {
				d.Deliver(Observation{Kind: NodeLost, Node: id, Attempt: d.cluster.state.find(id).attempt})
			}
			now = now.Add(time.Duration(rapid.IntRange(0, 2).Draw(t, "seconds")) * time.Second)
		}
		for range rapid.IntRange(1, 3).Draw(t, "snapshots") {
			live()
			was := stateAsJSON(t, d.cluster.state.Clone())
			partial := d.beginSnapshot(allGroups)
			for !partial.isComplete() {
				d.copySnapshotBatch(partial)
				live()
			}
			live()
			require.True(t, bytes.Equal([]byte(was), []byte(stateAsJSON(t, d.finishSnapshot(partial)))), "the snapshot shows the state at its beginning")
			require.Empty(t, d.cluster.snapshot.saved)
		}
	})
}

// Several goroutines take snapshots while passes run.
func TestSnapshotsWhilePassesRun(t *testing.T) {
	verify.Slow(t)
	d, err := NewClusterDriver(shapeOf(1, groupOf("w", 3*snapshotBatchSize)), Config{})
	require.NoError(t, err)
	x, err := NewExecutor(&joiningBackend{}, ExecutorConfig{Deliver: d.Deliver, Go: func(f func()) { f() }})
	require.NoError(t, err)
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for range 3 {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					if err := d.Snapshot().Check(); err != nil {
						panic(fmt.Sprint(err))
					}
				}
			}
		})
	}
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for generation, count := range []int{3 * snapshotBatchSize, 5, snapshotBatchSize + 1, 0} {
		require.NoError(t, d.UpdateDesired(context.Background(), shapeOf(uint64(generation+1), groupOf("w", count))))
		_, err := d.DriveUntilBlocked(now, x)
		require.NoError(t, err)
		require.Equal(t, count, d.Snapshot().Len())
	}
	close(stop)
	wg.Wait()
}

// Every text of a group is checked, including fields that are added later.
func TestShapeTextMustBeUTF8(t *testing.T) {
	good := filled[NodeGroupSpec](t)
	good.RunID, good.GroupID, good.Count, good.Except = "", "w", 1, nil
	require.NoError(t, shapeOf(1, good).Validate())
	texts := 0
	exactjson.MapTexts(reflect.ValueOf(good), func(s string) string { texts++; return s })
	require.Greater(t, texts, 20)
	for spoilt := range texts {
		i := 0
		bad := exactjson.MapTexts(reflect.ValueOf(good), func(s string) string {
			if i++; i == spoilt+1 {
				return s + "\xff"
			}
			return s
		}).Interface().(NodeGroupSpec)
		err := shapeOf(1, groupOf("v", 1), bad).Validate()
		var refusal *ShapeError
		require.ErrorAs(t, err, &refusal, "%+v", bad)
		require.Len(t, refusal.Faults, 1)
		fault := refusal.Faults[0]
		require.Equal(t, 1, fault.Position)
		require.Equal(t, bad.GroupID, fault.Group)
		switch {
		case bad.RunID != "":
			require.Equal(t, "runId", fault.Field)
		case bad.GroupID != "w":
			require.Equal(t, "groupId", fault.Field)
		default:
			require.Equal(t, newTemplate("r", good).differingFields(newTemplate("r", bad)), []string{fault.Field})
		}
	}
}

// A provider and a bootstrap may return any bytes. The JSON of a state
// preserves them.
func TestStateJSONKeepsEveryByte(t *testing.T) {
	for _, odd := range []string{"d\xe9j\xe0", "\xff\xfe", "\x00b64:", "\x00b64:/w==", "�", "<&>\u2028", `\ufffd`, ""} {
		d, x := newTestDriver(t, Config{}, groupWithImage("w", 2, "v1")), &scriptedExecutor{}
		mustDrive(t, d, driverEpoch, x)
		answer := func(change func(*Completion)) {
			e := x.submitted[len(x.submitted)-1]
			c := successOf(e)
			change(&c)
			d.Deliver(completionObserved(e, c))
			mustDrive(t, d, driverEpoch, x)
		}
		failed := failedCompletionOf(x.submitted[0], ClassAmbiguous)
		failed.Message = odd
		d.Deliver(completionObserved(x.submitted[0], failed))
		answer(func(c *Completion) { c.Lease = ProviderLeaseID("l" + odd) })
		answer(func(c *Completion) { c.Endpoint = &SSHEndpoint{Host: "h" + odd, Port: 22} })
		start := Observation{Node: "w-1", Attempt: 2, Session: BootstrapSessionID("s" + odd)}
		join, broken := start, start
		join.Kind, join.Swactor = SwactorJoined, SwactorID("a"+odd)
		d.Deliver(join)
		mustDrive(t, d, driverEpoch, x)
		check := func() {
			state := d.Snapshot()
			for _, text := range []string{marshaledState(t, state), wrote(t, state)} {
				var read ClusterState
				require.NoError(t, json.Unmarshal([]byte(text), &read))
				for m := range state.All() {
					again, _ := read.Node(m.Record.Node)
					require.Equal(t, m, again)
				}
				require.Equal(t, text, marshaledState(t, &read))
			}
		}
		check()
		require.Len(t, mustFindNode(t, d, "w-1").Early, 1)
		answer(func(c *Completion) { c.Session = start.Session })
		check()
		require.Equal(t, join.Swactor, mustFindNode(t, d, "w-1").Record.Swactor.ID)
		broken.Kind, broken.Reason = BootstrapFailed, odd
		d.Deliver(broken)
		require.NoError(t, d.foldOnly(driverEpoch))
		check()
		require.Contains(t, mustFindNode(t, d, "w-1").Record.FailedReason, odd)
	}
}

func wrote(t *testing.T, state *ClusterState) string {
	var text bytes.Buffer
	require.NoError(t, state.WriteJSON(&text))
	return text.String()
}

// A spec that an earlier release built with invalid UTF-8 does not differ from
// itself after a JSON round trip.
func TestStateJSONKeepsTheSpec(t *testing.T) {
	m := nodeWith(asReady)
	m.Record.Spec.Boot.Env = map[string]string{"\xfe": "\xff"}
	m.Record.Spec.Boot.Args = []string{"\xff", "\xfe"}
	var read ClusterState
	require.NoError(t, json.Unmarshal([]byte(stateAsJSON(t, stateWithNodes(t, m))), &read))
	again, _ := read.Node("w-0")
	require.True(t, m.Record.Spec.Equal(again.Record.Spec))
}

// exactjson.MapTexts copies a long json.RawMessage without looking at each byte.
func TestWriteExactCopiesRawJSON(t *testing.T) {
	type line struct {
		Raw  json.RawMessage
		Text string
	}
	long := line{Raw: json.RawMessage(`"` + strings.Repeat("x", 1<<20) + `"`), Text: "\xff"}
	var text bytes.Buffer
	allocations := testing.AllocsPerRun(1, func() {
		text.Reset()
		require.NoError(t, exactjson.Write(&text, long))
	})
	require.Less(t, allocations, 1000.0)
	var read line
	require.NoError(t, exactjson.Read(text.Bytes(), &read))
	require.Equal(t, long, read)
}
