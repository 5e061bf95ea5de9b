//go:build scripts

// These tests play cloud-init by its files, for the real scripts.

package phonehome

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/reserve"
)

const (
	goodResult   = "{\n \"v1\": {\n  \"errors\": [],\n  \"recoverable_errors\": [\"a warning\"]\n }\n}\n"
	failedResult = "{\n \"v1\": {\n  \"errors\": [\n   \"('scripts_user', RuntimeError('a&b=secret'))\"\n  ]\n }\n}\n"
	moduleFailed = "cloud-init reports an error in its module scripts_user"
)

// withSlowCloudInit returns an image whose cloud-init has been in its last stage for eleven minutes.
func withSlowCloudInit(t *testing.T, image setting) (_ setting, finish func(result string)) {
	return withCloudInitSince(t, image, 11*time.Minute)
}

func withCloudInitSince(t *testing.T, image setting, inStage time.Duration) (_ setting, finish func(result string)) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(dir+"/status.json", []byte(`{"v1": {"stage": "modules-final"}}`), 0o600))
	require.NoError(t, os.Chtimes(dir+"/status.json", time.Time{}, time.Now().Add(-inStage)))
	image.prepare = "mkdir -p lib && mount --bind lib /var/lib && unset PHONEHOME && ln -s " + dir + " /run/cloud-init && " + image.prepare
	return image, func(result string) {
		require.NoError(t, os.WriteFile(dir+"/new", []byte(result), 0o600))
		require.NoError(t, os.Rename(dir+"/new", dir+"/result.json"))
	}
}

func (s *service) setupFailure() string { return s.backend.Load().SetupFailures()[s.key] }

func TestTheSetupIsAwaitedAndJudged(t *testing.T) {
	t.Parallel()
	inEachShell(t, func(t *testing.T, image setting) {
		for result, want := range map[string]any{goodResult: nil, failedResult: "the node was lost: the set-up has failed: " + moduleFailed} {
			image, finish := withSlowCloudInit(t, image)
			s := newServiceIn(t, image, idle)
			s.until(func() bool { return s.reports.Load() >= 4 })
			require.True(t, s.last().waits)
			finish(result)
			s.until(func() bool { return s.isReady() || s.failed() })
			require.Equal(t, want, s.failure.Load())
		}
	})
}

func TestAMachineIsNotStoppedWhileCloudInitRuns(t *testing.T) {
	needRoot(t)
	t.Parallel()
	image, finish := withSlowCloudInit(t, imageWith(t, "dash"))
	image.ignoreSetupErrors = true
	s := newServiceIn(t, image, idle)
	s.until(s.isReady)
	for range 2 {
		err := s.backend.Load().StopMachine(t.Context(), p.FollowRequest{Key: s.key, Spec: p.LogicalNodeSpec{Boot: idle}})
		require.ErrorIs(t, err, p.ErrStillWorking)
		require.ErrorIs(t, err, reserve.ErrPostponed)
		require.ErrorContains(t, err, "cloud-init still runs")
		s.awaitReports()
	}
	finish(failedResult)
	s.until(func() bool { return !s.last().setupRuns })
	s.awaitReports()
	require.Empty(t, s.last().arm, "it may have got a job since the last call")
	require.NoError(t, s.stopMachine())
	require.Equal(t, moduleFailed, s.setupFailure())

	finish(goodResult) // the next boot does not repeat the set-up
	s.restart()
	require.NoError(t, s.startMachine())
	require.Equal(t, moduleFailed, s.setupFailure())
}

func TestAMachineWhoseCloudInitNeverEndsIsStopped(t *testing.T) {
	needRoot(t)
	t.Parallel()
	const interrupted = "cloud-init was interrupted before it had finished"
	image, finish := withCloudInitSince(t, imageWith(t, "dash"), 61*time.Minute)
	image.ignoreSetupErrors = true
	s := newServiceIn(t, image, idle)
	s.until(s.isReady)
	require.False(t, s.last().setupRuns)
	require.Empty(t, s.setupFailure(), "nothing is wrong with a machine that keeps running")
	require.NoError(t, s.stopMachine())
	require.Equal(t, interrupted, s.setupFailure())

	finish(goodResult) // the next boot does not repeat the set-up
	s.restart()
	require.NoError(t, s.startMachine())
	require.Equal(t, interrupted, s.setupFailure())
}

// The service stops ignoring errors while the machine runs, as at an upgrade.
func TestAMachineThatWasAdmittedWithAFailedSetupStays(t *testing.T) {
	needRoot(t)
	t.Parallel()
	image, finish := withSlowCloudInit(t, imageWith(t, "dash"))
	image.ignoreSetupErrors = true
	finish(failedResult)
	s := newServiceIn(t, image, idle)
	s.until(s.isReady)

	s.home.IgnoreSetupErrors = false
	s.restart()
	s.awaitReports()
	require.NoError(t, s.stopMachine())
	require.NoError(t, s.startMachine())
	require.Equal(t, moduleFailed, s.setupFailure())
	require.Nil(t, s.failure.Load())
}

func TestAStoppedMachineWhoseNextBootFailsGetsNoWork(t *testing.T) {
	needRoot(t)
	t.Parallel()
	image, finish := withSlowCloudInit(t, imageWith(t, "dash"))
	finish(goodResult)
	s := newServiceIn(t, image, idle)
	s.until(s.isReady)
	require.NoError(t, s.stopMachine())
	finish(failedResult)
	require.ErrorIs(t, s.startMachine(), p.ErrRejected)
}

func TestACloudInitThatWasKilledHasFailed(t *testing.T) {
	needRoot(t)
	t.Parallel()
	image, _ := withSlowCloudInit(t, imageWith(t, "dash"))
	image.ignoreSetupErrors = true
	image.prepare += " && echo 'echo degraded' >$PATH/systemctl && chmod +x $PATH/systemctl"
	s := newServiceIn(t, image, script("exit 127"))
	s.until(s.gone)
	require.Contains(t, s.failure.Load(), "status 127, and the set-up has failed: cloud-init was interrupted before it had finished")
}

func TestALocalMachineIgnoresTheErrorsOfItsHost(t *testing.T) {
	needRoot(t)
	t.Parallel()
	image, finish := withSlowCloudInit(t, setting{prepare: "export PHONEHOME=$PWD/home"})
	finish(failedResult)
	s := newServiceIn(t, image, idle)
	s.until(s.isReady)
	require.Empty(t, s.setupFailure())
}

func TestTheLogHasTheEndOfAFailedSetup(t *testing.T) {
	needRoot(t)
	t.Parallel()
	cloudInit, finish := withSlowCloudInit(t, setting{prepare: "mount -t tmpfs tmpfs /var/log && (seq 9000; echo no such package) >/var/log/cloud-init-output.log"})
	cloudInit.prepare += " && unset PHONEHOME_CONSOLE"
	finish(failedResult)
	for _, image := range []setting{cloudInit, {prepare: "seq 9000; echo no such package >&2; export setup_exit=1"}} {
		image.logs = new(Logs)
		s := newServiceIn(t, image, idle)
		s.until(s.gone)
		require.Contains(t, s.output(image.logs), "phonehome: set-up: 9000\nphonehome: set-up: no such package\n")
		require.NotContains(t, s.failure.Load(), "no such package")
	}
}
