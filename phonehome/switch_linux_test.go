//go:build scripts

// These tests stop and start a machine that runs the real scripts.

package phonehome

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

// switchMachine repeats a call while that is still working.
func (s *service) switchMachine(call func(*Backend, p.FollowRequest) error) (err error) {
	s.t.Helper()
	s.until(s.isReady)
	n, _ := s.Driver().Node(s.key.Node)
	req := p.FollowRequest{Key: s.key, Spec: n.Record.Spec, Lease: n.Record.Lease, Swactor: n.Record.Swactor.ID}
	s.until(func() bool {
		err = call(s.backend.Load(), req)
		return !errors.Is(err, p.ErrStillWorking)
	})
	return err
}

func (s *service) stopMachine() error {
	s.t.Helper()
	err := s.switchMachine(func(b *Backend, req p.FollowRequest) error { return b.StopMachine(s.t.Context(), req) })
	s.isOff = err == nil
	return err
}

func (s *service) startMachine() error {
	s.t.Helper()
	s.isOff = false
	return s.switchMachine(func(b *Backend, req p.FollowRequest) error { return b.StartMachine(s.t.Context(), req) })
}

func (s *service) wakeFile() string {
	return filepath.Join(s.dir, "../hooks/phonehome-"+s.key.Token())
}

func (s *service) editWakeFile(pattern, replacement string) {
	text, err := os.ReadFile(s.wakeFile())
	require.NoError(s.t, err)
	require.Regexp(s.t, pattern, string(text))
	require.NoError(s.t, os.WriteFile(s.wakeFile(), regexp.MustCompile(pattern).ReplaceAll(text, []byte(replacement)), 0))
}

// awaitBoots waits until the scripts of this many boots have exited.
func (s *service) awaitBoots(count int) {
	s.t.Helper()
	s.until(func() bool { return strings.Count(s.console(), "the script has exited with 0") == count })
}

// The agent leaves behind what could mislead the next boot, and notes what it finds of that.
const untidy = `echo $(id -un) $SWACTOR_NODE "$0" "$TEXT" $(grep -c Bearer header) $(find ready ends 2>/dev/null) >>life
echo 3000000000 >ends && rm header && ln -s ca header && touch ready && exec sleep 1000`

func TestTheScriptSurvivesStopsAndStarts(t *testing.T) {
	t.Parallel()
	inEachShell(t, func(t *testing.T, image setting) {
		const text = "it's \"$HOME\" `id`\n# end\n}"
		image.config = func(c *Config) { c.URL += "/it's" }
		s := newServiceIn(t, image, p.BootSpec{StartSwactorCommand: "sh -c", Args: []string{untidy, "an argument"},
			Env: map[string]string{UserVariable: "daemon", "TEXT": text}})
		for cycle := range 2 {
			require.NoError(t, s.stopMachine())
			info, err := os.Stat(s.wakeFile())
			require.NoError(t, err)
			require.EqualValues(t, 0o700, info.Mode())
			if cycle == 1 { // the machine keeps its credential through both stops
				s.home.Secret, s.home.OldSecrets = []byte(strings.Repeat("n", minSecret)), [][]byte{s.home.Secret}
				s.restart()
			}
			require.NoError(t, s.startMachine())
			require.NoFileExists(t, s.wakeFile())
			require.Equal(t, strings.Repeat("daemon w-0 an argument "+text+" 1\n", cycle+2), s.life())
		}
		require.NotContains(t, s.console()+s.read("log"), config.Credential(s.key))
		s.retire()
		s.until(s.gone)
		require.Nil(t, s.failure.Load())
	})
}

// With an interval of hours, any wait for one would fail the test. The agent is not ready at once.
func TestAWakeWaitsForNoInterval(t *testing.T) {
	t.Parallel()
	var refusals, tunnels atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { tunnels.Add(1); tunnel(w, r) }))
	t.Cleanup(proxy.Close)
	s := newServiceIn(t, setting{wrap: func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if refusals.Add(-1) >= 0 {
				panic(http.ErrAbortHandler)
			}
			next.ServeHTTP(w, r)
		})
	}}, p.BootSpec{StartSwactorCommand: `sh -c 'sleep 0.5; touch ready; exec sleep 1000'`, Env: map[string]string{"HTTPS_PROXY": proxy.URL}})
	require.NoError(t, s.stopMachine())
	s.editWakeFile(`(?m)^interval=.*\nstep=.*\ndirect=.*$`, "interval=10000\nstep=1000\ndirect=")
	refusals.Store(2)
	tunnels.Store(0)
	require.NoError(t, s.startMachine())
	require.Negative(t, refusals.Load())
	require.Positive(t, tunnels.Load())
}

func TestACopyOfAStoppedMachineDoesNotReport(t *testing.T) {
	s := newService(t, idle)
	require.NoError(t, s.stopMachine())
	s.editWakeFile(`(?m)^woken_instance=.*$`, "woken_instance=i-original")
	require.NoError(t, s.machine.SwitchOn(t.Context(), p.FollowRequest{Key: s.key}))
	s.awaitBoots(2)
	require.NoFileExists(t, s.wakeFile())
	require.NotContains(t, s.console(), "boot 2")
}

func TestAMachineThatCannotArmSaysWhy(t *testing.T) {
	needRoot(t)
	t.Parallel()
	for name, c := range map[string]struct{ prepare, want string }{
		"no directory": {"rmdir hooks", "no cloud-init"},
		"a process on a host with cloud-init": {`unset PHONEHOME_PER_BOOT && mount -t tmpfs tmpfs /var/lib &&
			mkdir -p /var/lib/cloud/scripts/per-boot /run/cloud-init && touch /run/cloud-init/status.json /run/cloud-init/result.json`, "no cloud-init"},
		"a full disk": {"mount -t tmpfs -o size=4k tmpfs hooks", "is its disk full?"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServiceIn(t, setting{prepare: c.prepare}, script(`trap 'find ../hooks -type f >life; exit' TERM; touch ready; while sleep 0.3; do :; done`))
			err := s.stopMachine()
			require.ErrorIs(t, err, p.ErrRejected)
			require.ErrorContains(t, err, c.want)
			s.retire()
			s.until(s.gone)
			require.FileExists(t, s.dir+"life")
			require.Empty(t, s.life(), "a part of the script is left")
			require.Nil(t, s.failure.Load())
		})
	}
}

func TestAnArmedMachineHidesAnExitButStillDrains(t *testing.T) {
	s := newService(t, script(`touch ready; until [ -e finish ]; do sleep 0.1; done; echo exit >life`))
	require.NoError(t, s.switchMachine(func(b *Backend, req p.FollowRequest) error {
		if s.last().arm == armed {
			return nil
		}
		_, err := b.update(t.Context(), s.key, func(n *node) { n.nextBoot = b.config.nextBootFor(req) }) // StopMachine would go on to stop it
		return errors.Join(err, p.ErrStillWorking)
	}))
	s.write("finish", "")
	s.until(func() bool { return s.life() != "" })
	s.awaitReports()
	require.Equal(t, ready, s.last().state)
	require.FileExists(t, s.wakeFile())
	s.retire()
	s.until(s.gone)
	require.NoFileExists(t, s.wakeFile())
	require.Nil(t, s.failure.Load())
}

func TestAMachineOfAnEarlierReleaseIsNotStoppedAndKeepsWorking(t *testing.T) {
	t.Parallel()
	loop, err := os.ReadFile("testdata/loop-3c5f824.txt")
	require.NoError(t, err)
	s := newServiceIn(t, setting{script: func(c Config, key p.ExternalKey) string {
		return fmt.Sprintf("PHONEHOME_URL=%s\ncredential=%s\nca=%s\nstep=0.1\nstart() { touch ready; exec sleep 1000; }\n%s", c.URL, c.Credential(key), quote(c.CA), loop)
	}}, idle)
	err = s.stopMachine()
	require.ErrorIs(t, err, p.ErrRejected)
	require.ErrorContains(t, err, "the script of an earlier release")
	s.awaitReports()
	require.NoError(t, s.backend.Load().CheckNode(t.Context(), p.CheckNodeRequest{Key: s.key}))
	s.retire()
	s.until(s.gone)
	require.Nil(t, s.failure.Load())
}
