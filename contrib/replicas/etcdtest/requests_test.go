package etcdtest_test

import (
	"context"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/fakebackend"
)

// caller returns a replica that drives nothing.
func (s *service) caller() *process {
	p := &process{t: s.t, client: s.etcd.Client(s.t)}
	var err error
	p.Replica, err = replicas.New(replicas.Config{Etcd: p.client, Controller: func(provisioning.RunID) (provisioning.ControllerConfig, error) {
		panic("this replica drives nothing")
	}})
	require.NoError(s.t, err)
	return p
}

func withinAMinute(t *testing.T) context.Context {
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(stop)
	return ctx
}

// askRaw writes a request for run a as another release would, and returns it with its answer.
func (p *process) askRaw(id int, text string) string {
	key := fmt.Sprint("provisioning/requests/a/", id)
	put, err := p.client.Put(p.t.Context(), key, text)
	require.NoError(p.t, err)
	change := <-p.client.Watch(withinAMinute(p.t), key, clientv3.WithRev(put.Header.Revision+1))
	require.NotEmpty(p.t, change.Events, "no answer to %s", text)
	return string(change.Events[0].Kv.Value)
}

// The smallest request fits into etcd, but its refusal quotes the name twice. etcd refuses
// the second one, and its client the third.
func TestLargeRefusalBlocksNoOtherRequest(t *testing.T) {
	p, ctx := newService(t, fakebackend.Config{}).start(), withinAMinute(t)
	require.NoError(t, p.Submit(ctx, shape("a", 1, 1)))
	for _, size := range []int{600_000, 1_800_000, 3_000_000} {
		require.ErrorIs(t, p.Update(ctx, "a", func(s *provisioning.ClusterShape) {
			s.Groups = append(s.Groups, provisioning.NodeGroupSpec{GroupID: provisioning.NodeGroupID(strings.Repeat("x", size))})
		}), provisioning.ErrInvalidShape)
	}
	require.ErrorIs(t, p.Replace(ctx, "a", provisioning.LogicalNodeID(strings.Repeat("x", 1_000_000)), ""), provisioning.ErrUnknownSlot)
	require.NoError(t, p.Teardown(ctx, "a"))
}

// During a deploy, a process of a later release asks an owner of this one.
func TestRequestOfALaterRelease(t *testing.T) {
	p, ctx := newService(t, fakebackend.Config{}).start(), withinAMinute(t)
	require.NoError(t, p.Submit(ctx, shape("a", 1, 1)))
	for i, text := range []string{
		`{"kind":"submit","shape":{"runId":"a","groups":[{"groupId":"a","count":2,"shape":{"later":"a"}}]}}`,
		`{"kind":"submit","shape":{"runId":"a","groups":[{"groupId":"a","count":2,"rollout":{"surge":"12.5%"}}]}}`,
		`{"kind":"teardown","dryRun":true}`,
		`{"kind":"submit"}`,
		`{"kind":"later"}`,
		`not JSON`,
	} {
		require.Contains(t, p.askRaw(i, text), replicas.ErrVersion.Error())
	}
	require.NoError(t, p.Pause(ctx, "a"))
	status := p.awaitStatus("a", func(s replicas.Status) bool { return s.Cluster.Paused })
	require.EqualValues(t, 1, status.Cluster.Generation)
}

// The owner runs a later release. An update from here would remove a field from its shape.
func TestShapeOfALaterRelease(t *testing.T) {
	p, ctx := newService(t, fakebackend.Config{}).caller(), withinAMinute(t)
	_, err := p.client.Put(ctx, "provisioning/runs/a", "")
	require.NoError(t, err)
	updated := make(chan error, 1)
	go func() {
		updated <- p.Update(ctx, "a", func(*provisioning.ClusterShape) { t.Error("change was called") })
	}()
	read := <-p.client.Watch(ctx, "provisioning/requests/", clientv3.WithPrefix(), clientv3.WithRev(1))
	_, err = p.client.Put(ctx, string(read.Events[0].Kv.Key), `{"kind":"read","shape":{"runId":"a","later":1},"answer":{}}`)
	require.NoError(t, err)
	require.ErrorIs(t, <-updated, replicas.ErrVersion)
}

// Any other caller could drop the zone without an error.
func TestOnlyAStrictCallerGetsTheShape(t *testing.T) {
	p, ctx := newService(t, fakebackend.Config{}).start(), withinAMinute(t)
	zoned := shape("a", 1, 1)
	zoned.Groups[0].Shape.Zone = "b"
	require.NoError(t, p.Submit(ctx, zoned))
	require.Contains(t, p.askRaw(1, `{"kind":"read"}`), "the release of the caller may drop")
	require.NoError(t, p.Update(ctx, "a", func(s *provisioning.ClusterShape) {
		require.Equal(t, "b", s.Groups[0].Shape.Zone)
		s.Groups[0].Shape.Zone = ""
	}))
	require.Contains(t, p.askRaw(2, `{"kind":"read","strict":true}`), `"shape":{"runId":"a"`)
}

func TestUpdatesTakeTurns(t *testing.T) {
	const updates = 50
	p, ctx := newService(t, fakebackend.Config{}).start(), withinAMinute(t)
	require.NoError(t, p.Submit(ctx, shape("a", 1, 0)))
	calls := 0
	var all sync.WaitGroup
	for range updates {
		all.Go(func() {
			assert.NoError(t, p.Update(ctx, "a", func(s *provisioning.ClusterShape) { calls++; s.Group("a").Count++ }))
		})
	}
	all.Wait()
	require.Equal(t, updates, calls)
	p.awaitStatus("a", ready(updates))

	require.Panics(t, func() { p.Update(ctx, "a", nil) }, "which ends the turn")
	require.NoError(t, p.Update(ctx, "a", func(*provisioning.ClusterShape) {
		short, stop := context.WithTimeout(ctx, 10*time.Millisecond)
		defer stop()
		require.ErrorIs(t, p.Update(short, "a", nil), context.DeadlineExceeded, "a caller can leave the queue")
		require.NoError(t, p.Update(ctx, "b", func(s *provisioning.ClusterShape) { *s = shape("b", 0, 1) }), "another run does not wait")
	}))
}

func TestReadOnly(t *testing.T) {
	s, ctx := newService(t, fakebackend.Config{}), withinAMinute(t)
	p, reader := s.start(), s.caller()
	require.NoError(t, p.Submit(ctx, shape("a", 1, 3)))
	p.awaitStatus("a", ready(3))
	billed, err := provisioning.BilledInStore(ctx, reader.ReadOnly("a"))
	require.NoError(t, err)
	require.Len(t, billed, 3)
	require.ErrorIs(t, reader.ReadOnly("a").Commit(ctx, nil), fs.ErrPermission)
	for _, run := range []provisioning.RunID{"b", "a/node"} {
		_, err = provisioning.BilledInStore(ctx, reader.ReadOnly(run))
		require.ErrorIs(t, err, replicas.ErrUnknownRun)
	}
}

func TestUpdateWithinAChange(t *testing.T) {
	p, ctx := newService(t, fakebackend.Config{}).start(), withinAMinute(t)
	require.NoError(t, p.Submit(ctx, shape("a", 1, 0)))
	require.NoError(t, p.Update(ctx, "a", func(s *provisioning.ClusterShape) {
		if s.Group("a").Count == 0 {
			require.NoError(t, p.Update(ctx, "a", func(s *provisioning.ClusterShape) { s.Group("a").Count += 2 }))
		}
		s.Group("a").Count++
	}))
	p.awaitStatus("a", ready(3))
}
