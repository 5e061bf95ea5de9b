package basics_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"iter"
	"log/slog"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/status"
)

func farmProvider(t *testing.T) *fakebackend.Backend {
	provider := fakebackend.New(fakebackend.Config{Start: time.Now(), JoinAfter: time.Minute})
	go provider.Run(t.Context())
	return provider
}

func farmConfig(provider *fakebackend.Backend, store provisioning.Store, count int) provisioning.ControllerConfig {
	return provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: provider}, Store: store,
		Shape: provisioning.ClusterShape{RunID: "farm", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: count, Shape: provisioning.NodeShape{Image: "v1"}}}}}
}

// startFarm starts a service and lets an hour pass.
func startFarm(t *testing.T, config provisioning.ControllerConfig) *provisioning.Controller {
	c, err := provisioning.NewController(config)
	require.NoError(t, err)
	go c.Run(t.Context())
	t.Cleanup(func() { c.Close(context.Background()) })
	time.Sleep(time.Hour)
	return c
}

func healthz(c *provisioning.Controller) int {
	w := httptest.NewRecorder()
	status.Handler(c).ServeHTTP(w, httptest.NewRequest("GET", "/healthz", nil))
	return w.Code
}

// stallingStore is a store over a network. One commit meets a dead connection and waits for its ctx.
type stallingStore struct {
	fakebackend.Store
	once atomic.Bool
}

func (s *stallingStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	if s.once.Swap(false) {
		<-ctx.Done()
	}
	return s.Store.Commit(ctx, changes)
}

func TestCommitThatHangsIsRepeated(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		provider, store := farmProvider(t), new(stallingStore)
		c := startFarm(t, farmConfig(provider, store, 3))
		store.once.Store(true)
		provider.Kill("w-0")
		time.Sleep(24 * time.Hour)
		require.False(t, store.once.Load())
		require.Equal(t, 2, provider.Created("w-0"), "healthz %d: %v", healthz(c), c.ExplainCluster())
	})
}

func TestHealthzFailsWithTheStore(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		provider, store := farmProvider(t), new(fakebackend.Store)
		c := startFarm(t, farmConfig(provider, store, 3))
		store.Fail(errors.New("no space left on device"))
		provider.Kill("w-0")
		time.Sleep(24 * time.Hour)
		require.Equal(t, 503, healthz(c), "%v", c.ExplainCluster())
	})
}

// rewriteRecords changes records as a later release would write them.
func rewriteRecords(t *testing.T, store provisioning.Store, change func(key string, value []byte) (string, []byte)) {
	for r, err := range store.Load(t.Context()) {
		require.NoError(t, err)
		key, value := change(r.Key, r.Value[:len(r.Value)-4])
		sum := crc32.Checksum(append([]byte(key), value...), crc32.MakeTable(crc32.Castagnoli))
		require.NoError(t, store.Commit(t.Context(), []provisioning.Record{{Key: r.Key}, {Key: key, Value: binary.BigEndian.AppendUint32(value, sum)}}))
	}
}

// A later release has one more field in NodeShape, which is part of the digest. Its deploy is
// rolled back. The advice for ErrStoreCorrupt ends with "destroy the machines".
func TestSpecOfALaterReleaseIsNotCorrupt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		provider, store := farmProvider(t), new(fakebackend.Store)
		startFarm(t, farmConfig(provider, store, 3)).Close(t.Context())
		rewriteRecords(t, store, func(key string, value []byte) (string, []byte) {
			if strings.HasPrefix(key, "template/") {
				key = "template/" + strings.Repeat("ab", 32)
			}
			return key, bytes.ReplaceAll(value, []byte(`"image":"v1"`), []byte(`"image":"v1","later":"a"`))
		})
		_, err := provisioning.NewController(farmConfig(provider, store, 3))
		require.ErrorIs(t, err, provisioning.ErrStoreVersion)
	})
}

// docs/SECURITY.md says that texts of a provider are cut to 1 KiB.
func TestErrorOfAListIsCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		provider := farmProvider(t)
		provider.FailLists(errors.New(strings.Repeat("x", 100_000)))
		var log bytes.Buffer
		c := farmConfig(provider, nil, 1)
		c.OnEvent = provisioning.LogEvents(slog.New(slog.NewTextHandler(&log, nil)))
		startFarm(t, c).Close(t.Context())
		require.Contains(t, log.String(), "ListFailed")
		for line := range bytes.Lines(log.Bytes()) {
			require.Less(t, len(line), 2000, "%.100s", line)
		}
	})
}

// Git on Windows converts the line ends of a journal in testdata.
func TestJournalWithWindowsLineEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var journal bytes.Buffer
		c := farmConfig(farmProvider(t), nil, 3)
		c.Journal = &journal
		startFarm(t, c).Close(t.Context())
		billed, err := provisioning.BilledInJournal(strings.NewReader(strings.ReplaceAll(journal.String(), "\n", "\r\n")))
		require.Len(t, billed, 3, "%v", err)
	})
}

func TestIdleClusterShowsItsStore(t *testing.T) {
	for name, fault := range map[string]error{"fails": errors.New("disk full"), "hangs": nil, "is fenced": provisioning.ErrFenced} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store, counts := new(stallingStore), new(metrics.Collector)
				config := farmConfig(farmProvider(t), store, 3)
				config.InventoryInterval, config.StoreTimeout, config.OnEvent = -1, 5*time.Minute, counts.OnEvent
				c := startFarm(t, config)
				passes := c.Status().Driver.Passes
				time.Sleep(time.Hour)
				require.Equal(t, passes, c.Status().Driver.Passes, "a probe needs no pass")
				require.Equal(t, 200, healthz(c))

				store.Fail(fault)
				store.once.Store(fault == nil)
				time.Sleep(90 * time.Second)
				require.Error(t, c.Status().StoreErr())
				require.Equal(t, 503, healthz(c))
				require.Contains(t, c.ExplainCluster().String(), "the store has confirmed no commit")
				require.Equal(t, fault != provisioning.ErrFenced, c.Status().Running)

				store.Fail(nil)
				time.Sleep(10 * time.Minute)
				require.Positive(t, counts.Snapshot().CommitsFailed)
				require.Equal(t, fault != provisioning.ErrFenced, healthz(c) == 200)
			})
		})
	}
}

type stallingLoad struct{ provisioning.Store }

func (s stallingLoad) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	<-ctx.Done()
	return func(yield func(provisioning.Record, error) bool) { yield(provisioning.Record{}, ctx.Err()) }
}

func TestLoadHasADeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := provisioning.NewController(farmConfig(farmProvider(t), stallingLoad{}, 1))
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

func TestBilledInStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(fakebackend.Store)
		billed, err := provisioning.BilledInStore(t.Context(), store)
		require.NoError(t, err)
		require.Empty(t, billed)
		want, err := startFarm(t, farmConfig(farmProvider(t), store, 3)).Close(t.Context())
		require.NoError(t, err)
		require.Len(t, want, 3)
		commits := store.Commits()
		billed, err = provisioning.BilledInStore(t.Context(), store)
		require.NoError(t, err)
		require.Equal(t, want, billed)
		require.Equal(t, commits, store.Commits())
	})
}

// The race detector checks this test.
func TestSnapshotDuringCommits(t *testing.T) {
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Store: new(fakebackend.Store), Shape: shapeOfCount(500)})
	require.NoError(t, err)
	go c.Run(t.Context())
	defer c.Close(t.Context())
	for ; !c.Status().Converged; time.Sleep(100 * time.Microsecond) {
		require.LessOrEqual(t, c.Snapshot().Len(), 500)
	}
}
