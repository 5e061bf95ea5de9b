package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

// A history is what a customer has before the backup, and what they have asked for since. A size of 0 is no database.
type history struct {
	before, after Database
	isRecreated   bool
}

// The first two keep the total, so the limit of the service refuses the first while the second has its old size.
var histories = []history{
	{before: Database{Size: 3, Image: "old"}, after: Database{Size: 4, Image: "patched"}},
	{before: Database{Size: 4, Image: "old"}, after: Database{Size: 3, Image: "patched"}},
	{before: Database{Size: 3, Image: "old"}, after: Database{Size: 3, Image: "patched", QuotaMB: 1}},
	{before: Database{Size: 3, Image: "old"}, after: Database{Size: 3, Image: "patched"}, isRecreated: true},
	{before: Database{Size: 3, Image: "old"}},
	{after: Database{Size: 3, Image: "patched"}},
}

// A patch moves these to other slots, so the backup knows only machines that are gone.
var smallHistories = []history{
	{before: Database{Size: 1, Image: "old"}, after: Database{Size: 1, Image: "patched"}},
	{before: Database{Size: 2, Image: "old"}, after: Database{Size: 2, Image: "patched"}},
}

// fleet is a service whose customers have gone through the histories since its backup.
type fleet struct {
	*simulation
	t            *testing.T
	backup       *fakebackend.Store
	isMarked     bool // the backup says that it is one, unlike the snapshot of a disk
	names        []string
	latest       []fakebackend.Machine
	callInterval time.Duration // of the limiter
}

func simulateFleet(t *testing.T, customers int, histories []history) *fleet {
	f := &fleet{t: t, callInterval: time.Second / 4, simulation: simulate(t, t.TempDir(), fakebackend.New(fakebackend.Config{DistinctAddresses: true}), playEtcd)}
	forAll := func(do func(name string, h history)) {
		for i := range customers {
			do(fmt.Sprintf("customer-%03d", i), histories[i%len(histories)])
		}
		for _, name := range f.Names() {
			if _, err := f.Wait(t.Context(), name); !errors.Is(err, clusters.ErrNotFound) {
				require.NoError(t, err)
			}
		}
	}
	put := func(name string, db Database) {
		if db.Size > 0 {
			require.NoError(t, f.PutDatabase(t.Context(), name, db))
		}
	}
	forAll(func(name string, h history) { put(name, h.before) })
	f.backup = f.store.Snapshot()
	forAll(func(name string, h history) {
		if h.isRecreated || h.after.Size == 0 {
			require.NoError(t, f.DeleteDatabase(t.Context(), name))
		}
	})
	forAll(func(name string, h history) { put(name, h.after) })
	f.names, f.latest = f.Names(), f.cloud.Machines()
	f.maxMembers = len(f.latest)
	return f
}

// putBackupBack does what the README asks of the operator.
func (f *fleet) putBackupBack() {
	f.stop()
	f.store = f.backup.Snapshot()
	if f.isMarked {
		f.store = f.backup.Backup()
	}
	require.NoError(f.t, os.WriteFile(f.restoreMark(), nil, 0o600))
}

// startUntil starts the service behind a limiter, and kills it right after a commit, unless that is 0.
// It returns once the process is dead or has restored all databases, and reports which. A process
// that has restored them is not killed any more.
func (f *fleet) startUntil(lastCommit int) (isKilled bool) {
	store := &mortalStore{Store: f.store}
	store.isMortal.Store(lastCommit > 0)
	defer func() { store.isMortal.Store(isKilled) }()
	process := f.restartWith(func(config *clusters.Config, kill context.CancelFunc) {
		config.Backend = provisioning.RateLimited(config.Backend, limiter(time.Tick(f.callInterval)))
		store.last, store.kill = f.store.Commits()+lastCommit, kill
		config.Store = store
	})
	for synctest.Wait(); process.Err() == nil && f.isRestoring.Load(); synctest.Wait() {
		time.Sleep(time.Second)
	}
	return process.Err() != nil
}

// requireRestored requires that each database is ready, and that no machine has been rented or destroyed for that.
func (f *fleet) requireRestored(when string) {
	require.NoFileExists(f.t, f.restoreMark(), when)
	require.Equal(f.t, f.names, f.Names(), when)
	for _, name := range f.names {
		c, err := f.Wait(f.t.Context(), name)
		require.NoError(f.t, err, when)
		require.False(f.t, c.Controller.Status().Paused, when)
		require.Equal(f.t, condition.Presumed, c.Condition.Reason, "%s, %s", name, when)
	}
	require.Equal(f.t, f.latest, f.cloud.Machines(), when)
	require.Empty(f.t, f.Forgotten(), when)
}

// awaitAllReady does not use Wait, which calls a person if the limiter keeps a member's look-up waiting for a minute.
func (f *fleet) awaitAllReady() {
	for began := time.Now(); ; time.Sleep(10 * time.Second) {
		conditions := f.Conditions()
		maps.DeleteFunc(conditions, func(_ string, c condition.Condition) bool { return c.State == condition.Ready })
		if len(conditions) == 0 {
			return
		}
		name := slices.Min(slices.Collect(maps.Keys(conditions)))
		require.Less(f.t, time.Since(began), time.Hour, "%s is not ready: %v", name, conditions[name])
	}
}

type limiter <-chan time.Time

func (l limiter) Wait(ctx context.Context) error {
	select {
	case <-l:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// mortalStore kills its process after the last commit, whose answer is lost.
type mortalStore struct {
	*fakebackend.Store
	last     int
	isMortal atomic.Bool
	kill     func()
}

func (s *mortalStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	isDead := func() bool { return s.isMortal.Load() && s.Commits() >= s.last }
	if !isDead() {
		if err := s.Store.Commit(ctx, changes); !isDead() {
			return err
		}
	}
	s.kill()
	return errors.New("the process is dead")
}

// withAndWithoutMark tells a story about a backup, and about the snapshot of a disk.
func withAndWithoutMark(t *testing.T, story func(t *testing.T, isMarked bool)) {
	t.Parallel()
	for name, isMarked := range map[string]bool{"a backup": true, "a snapshot": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { story(t, isMarked) })
		})
	}
}

// requireNoneBlocked watches the conditions for a time.
func (f *fleet) requireNoneBlocked(length time.Duration) {
	for began := time.Now(); time.Since(began) < length; time.Sleep(10 * time.Second) {
		for name, c := range f.Conditions() {
			require.NotEqual(f.t, condition.Blocked, c.State, "%s, after %v: %s", name, time.Since(began), c.Message)
		}
	}
}

func TestARestoreThatIsKilledAtAnyCommitReplacesNoMember(t *testing.T) {
	withAndWithoutMark(t, func(t *testing.T, isMarked bool) {
		f, stride, kills := simulateFleet(t, len(histories), histories), 23, 0
		f.isMarked = isMarked
		if *full {
			stride = 1
		}
		for commit := 1; ; commit += stride {
			if f.putBackupBack(); !f.startUntil(commit) {
				break
			}
			kills++
			f.startUntil(0)
			f.requireRestored(fmt.Sprint("after a kill at commit ", commit))
		}
		t.Log("kills:", kills)
		require.GreaterOrEqual(t, kills*stride, 100)
		f.restart()
		time.Sleep(15 * time.Minute) // time for a wrong repair
		f.requireRestored("in the end")
	})
}

// The service runs on the backup with its old Specs, until somebody remembers to ask for the restore.
func TestALateRestoreReplacesNoMember(t *testing.T) {
	withAndWithoutMark(t, func(t *testing.T, isMarked bool) {
		all := slices.Concat(histories, smallHistories)
		f := simulateFleet(t, len(all), all)
		f.isMarked = isMarked
		f.putBackupBack()
		require.NoError(t, os.Remove(f.restoreMark()))
		f.restart()
		time.Sleep(30 * time.Minute)

		require.NoError(t, os.WriteFile(f.restoreMark(), nil, 0o600))
		f.startUntil(0)
		f.requireNoneBlocked(15 * time.Minute)
		f.requireRestored("in the end")
	})
}

func TestARestoreThroughKillsBlocksNoDatabase(t *testing.T) {
	withAndWithoutMark(t, func(t *testing.T, isMarked bool) {
		all := slices.Concat(histories, smallHistories)
		customers := len(all)
		if *full {
			customers = 200
		}
		f, kills := simulateFleet(t, customers, all), 0
		f.isMarked = isMarked
		f.callInterval = time.Second / 20
		f.putBackupBack()
		began := time.Now()
		for commit := 3; f.startUntil(commit); commit *= 3 {
			kills++
		}
		t.Logf("the restore has ended after %v and %d kills", time.Since(began), kills)
		require.GreaterOrEqual(t, kills, 3)
		f.requireNoneBlocked(15 * time.Minute)
		f.requireRestored("in the end")
	})
}

func TestSmallDatabasesThatHaveMovedAreRestored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := simulateFleet(t, len(smallHistories), smallHistories)
		endpoints := func() (all [][]string) {
			for _, name := range f.names {
				all = append(all, summarize(must(f.Get(name))).Endpoints)
			}
			return all
		}
		before := endpoints()
		f.putBackupBack()
		f.startUntil(0)
		time.Sleep(time.Minute)
		require.Equal(t, before, endpoints())
		time.Sleep(17 * time.Minute)
		f.requireRestored("in the end")
	})
}

// This is the load of the large fleet, on fewer databases.
func TestARestoreOutlastsAnOverloadedLimiter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := simulateFleet(t, len(histories), histories)
		f.callInterval = 25 * time.Second
		f.putBackupBack()
		f.startUntil(0)
		f.awaitAllReady()
		f.requireRestored("in the end")
	})
}

// refusingLimiter gives no turn before that time.
type refusingLimiter time.Time

func (l refusingLimiter) Wait(context.Context) error {
	if time.Now().Before(time.Time(l)) {
		return errors.New("the wait would exceed the deadline")
	}
	return nil
}

func TestAdoptIsRepeatedUntilItsListGetsATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := simulateFleet(t, 1, []history{{after: Database{Size: 3}}})
		f.putBackupBack()
		f.restartWith(func(config *clusters.Config, _ context.CancelFunc) {
			config.Backend = provisioning.RateLimited(config.Backend, refusingLimiter(time.Now().Add(time.Minute)))
		})
		time.Sleep(3 * time.Minute)
		f.requireRestored("in the end")
	})
}

// The limiter is overloaded throughout, and the process is killed again and again, each time at a later step.
func TestALargeFleetIsRestoredThroughKills(t *testing.T) {
	if !*full {
		t.Skip("it runs with -verify")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, kills := simulateFleet(t, 600, histories), 0
		require.Len(t, f.names, 500)
		f.putBackupBack()
		began := time.Now()
		for commit := 50; f.startUntil(commit); commit *= 3 {
			kills++
			t.Logf("killed at commit %d, after %v", commit, time.Since(began))
		}
		t.Log("the restore has ended after", time.Since(began))
		require.GreaterOrEqual(t, kills, 5)
		f.awaitAllReady()
		t.Logf("%d members are ready after %v", len(f.latest), time.Since(began))
		time.Sleep(2 * time.Minute) // time for a wrong rollout
		f.requireRestored("in the end")
	})
}

func (s *simulation) statusOfRequest(method, path, body string) int {
	answer := httptest.NewRecorder()
	s.API().ServeHTTP(answer, httptest.NewRequest(method, path, strings.NewReader(body)))
	return answer.Code
}

func TestADatabaseThatCannotBeRestoredIsLeftAloneAndHoldsNoOtherUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulateCustomers(t, "unrecorded")
		backup := s.store.Snapshot()
		for _, name := range []string{"silent", "well"} {
			require.NoError(t, s.PutDatabase(t.Context(), name, Database{Size: 3}))
			must(s.Wait(t.Context(), name))
		}
		machines, run := s.cloud.Machines(), s.runOf("silent")
		for _, m := range machines {
			s.machines.SetSilent(m.Key, m.Key.Run == run)
		}
		require.NoError(t, os.Remove(s.recordFile("unrecorded")))
		require.NoError(t, os.WriteFile(s.restoreMark(), nil, 0o600))
		s.store = backup
		s.restart()
		require.Equal(t, http.StatusServiceUnavailable, s.statusOfRequest("PUT", "/databases/early", `{"size": 3}`))
		require.Equal(t, http.StatusOK, s.statusOfRequest("GET", "/healthz", ""))
		time.Sleep(2 * time.Minute)
		require.Equal(t, []string{"unrecorded", "well"}, s.Names())
		require.Equal(t, http.StatusConflict, s.statusOfRequest("POST", "/restore/silent", ""))

		for _, m := range machines {
			s.machines.SetSilent(m.Key, false)
		}
		require.Equal(t, http.StatusOK, s.statusOfRequest("POST", "/restore/silent?wait", ""))
		time.Sleep(15 * time.Minute)
		require.Equal(t, machines, s.cloud.Machines())
	})
}

func TestSingleDatabasesCanBeRestoredWhileTheServiceRuns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, s := t.Context(), simulateCustomers(t, "changed", "reused")
		backup := s.store.Snapshot()
		require.NoError(t, s.DeleteDatabase(ctx, "reused"))
		_, err := s.Wait(ctx, "reused")
		require.ErrorIs(t, err, clusters.ErrNotFound)
		names, before := []string{"changed", "new", "reused"}, make(map[string][]members.Member)
		for _, name := range names {
			require.NoError(t, s.PutDatabase(ctx, name, Database{Size: 4, QuotaMB: 1}))
			before[name] = members.List(must(s.Wait(ctx, name)).Controller, "etcd")
		}

		s.store = backup
		s.restart()
		// No machine has reported yet, so only the records prevent an empty database.
		require.Equal(t, http.StatusConflict, statusOf(s.PutDatabase(ctx, "new", Database{Size: 3})))
		require.Equal(t, http.StatusConflict, statusOf(s.PutDatabase(ctx, "reused", Database{Size: 3})))
		require.Equal(t, http.StatusConflict, statusOf(s.DeleteDatabase(ctx, "new")))
		require.Equal(t, http.StatusNotFound, statusOf(s.Restore(ctx, "unknown")))
		for _, name := range names {
			require.NoError(t, s.Restore(ctx, name))
			must(s.Wait(ctx, name))
			require.NoError(t, s.Restore(ctx, name), "a second time")
		}
		time.Sleep(15 * time.Minute) // time for a wrong repair
		for _, name := range names {
			require.Equal(t, before[name], members.List(must(s.Wait(ctx, name)).Controller, "etcd"))
		}
		require.Empty(t, s.Forgotten())
	})
}

func TestBadNamesGetNoRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simulateCustomers(t)
		for _, name := range []string{"../acme", "a\x00", strings.Repeat("a", 300)} {
			require.ErrorIs(t, s.PutDatabase(t.Context(), name, Database{Size: 3}), provisioning.ErrInvalidConfig)
			require.ErrorIs(t, s.DeleteDatabase(t.Context(), name), clusters.ErrNotFound)
		}
		require.NoDirExists(t, s.RecordDir)
	})
}

// The backup was made while a single member had a successor, and the database has grown since. The manager refuses its latest
// Spec, because that turns the switchover off.
func TestARefusedSpecHoldsNoOtherDatabaseUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, s := t.Context(), simulateCustomers(t)
		reach := func(name string, db Database) {
			require.NoError(t, s.PutDatabase(ctx, name, db))
			must(s.Wait(ctx, name))
		}
		reach("grown", Database{Size: 1})
		require.NoError(t, s.PutDatabase(ctx, "grown", Database{Size: 1, Image: "patched"}))
		for s.cloud.LiveTotal() < 2 {
			time.Sleep(time.Second)
		}
		backup := s.store.Snapshot()
		must(s.Wait(ctx, "grown"))
		reach("grown", Database{Size: 3, Image: "patched"})
		reach("new", Database{Size: 3})
		machines := s.cloud.Machines()

		require.NoError(t, os.WriteFile(s.restoreMark(), nil, 0o600))
		s.store = backup
		s.restart()
		time.Sleep(5 * time.Minute)
		require.NoFileExists(t, s.restoreMark())
		must(s.Wait(ctx, "new"))
		require.Equal(t, condition.StoreOutdated, must(s.Get("grown")).Condition.Reason)
		require.ErrorIs(t, s.Restore(ctx, "grown"), provisioning.ErrInvalidConfig)
		require.Equal(t, machines, s.cloud.Machines())
	})
}
