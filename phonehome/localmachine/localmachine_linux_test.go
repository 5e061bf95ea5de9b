//go:build scripts

package localmachine

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

var key = p.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}

// scattered starts processes that are hard to find. Each adds its ID to the file pids. The
// second is an orphan without session and environment, the third has lost the mark, and the
// last is the script, which never ends.
const (
	scattered = `stay='echo $$ >>pids; exec sleep 600'
sh -c "$stay" &
(env -i setsid sh -c "$stay" &)
setsid bash -c "ulimit -S -x unlimited; $stay" &
eval "$stay"`
	scatteredCount = 4
)

func open(t *testing.T, dir, script string) *Provider {
	provider, err := New(Config{Dir: dir, Script: func(p.CreateLeaseRequest) string { return script }, Env: []string{"GREETING=hello"}})
	require.NoError(t, err)
	return provider
}

func create(t *testing.T, provider *Provider, key p.ExternalKey) machine {
	_, err := provider.CreateLease(t.Context(), p.CreateLeaseRequest{Key: key})
	require.NoError(t, err)
	t.Cleanup(func() { destroy(t, provider, key) })
	return provider.machineOf(key)
}

func destroy(t *testing.T, provider *Provider, key p.ExternalKey) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	require.NoError(t, provider.DestroyLease(ctx, p.DestroyLeaseRequest{Key: key}))
	require.NoDirExists(t, provider.machineOf(key).dir)
}

func until(t *testing.T, f func() bool) {
	t.Helper()
	require.Eventually(t, f, time.Minute, 50*time.Millisecond)
}

func TestAnotherUserCanEnterANewDirOnlyUnderRoot(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022))
	dir := t.TempDir() + "/machines"
	open(t, dir, "")
	info, err := os.Stat(dir)
	require.NoError(t, err)
	want := os.FileMode(0o700)
	if os.Geteuid() == 0 {
		want = 0o711
	}
	require.Equal(t, want, info.Mode().Perm())
}

// words waits until a file has this many words.
func words(t *testing.T, file string, count int) (found []string) {
	until(t, func() bool {
		text, _ := os.ReadFile(file)
		found = strings.Fields(string(text))
		return len(found) == count
	})
	return found
}

// stat returns the fields of /proc/PID/stat from the state on, or nil.
func stat(pid string) []string {
	text, _ := os.ReadFile("/proc/" + pid + "/stat")
	_, fields, _ := strings.Cut(string(text), ") ")
	return strings.Fields(fields)
}

func living(pids []string) (count int) {
	for _, pid := range pids {
		if fields := stat(pid); len(fields) > 0 && fields[0] != "Z" {
			count++
		}
	}
	return count
}

func list(t *testing.T, provider *Provider, run p.RunID) (machines []p.Machine) {
	for m, err := range provider.ListMachines(t.Context(), run) {
		require.NoError(t, err)
		machines = append(machines, m)
	}
	return machines
}

func TestADestroyEndsAllProcessesOfOneMachine(t *testing.T) {
	t.Parallel()
	provider := open(t, t.TempDir(), scattered)
	m, other := create(t, provider, key), create(t, provider, p.ExternalKey{Run: "r", Node: "w-1", Attempt: 1})
	pids, others := words(t, m.path("pids"), scatteredCount), words(t, other.path("pids"), scatteredCount)
	require.Equal(t, scatteredCount, living(pids))
	destroy(t, provider, key)
	require.Zero(t, living(pids))
	require.Equal(t, scatteredCount, living(others))
}

func TestAMachineOutlivesAServiceThatIsKilled(t *testing.T) {
	if dir := os.Getenv("LOCALMACHINE_TEST_DIR"); dir != "" { // this is the service
		create(t, open(t, dir, scattered), key)
		require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGKILL))
		select {}
	}
	t.Parallel()
	dir := t.TempDir()
	service := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	service.Env = append(os.Environ(), "LOCALMACHINE_TEST_DIR="+dir)
	require.EqualError(t, service.Run(), "signal: killed")

	provider := open(t, dir, "echo a second boot >>pids")
	pids := words(t, create(t, provider, key).path("pids"), scatteredCount)
	require.Equal(t, []p.Machine{{Key: key, Lease: leaseOf(key)}}, list(t, provider, "r"))
	require.Equal(t, scatteredCount, living(pids))
	destroy(t, provider, key)
	require.Zero(t, living(pids))
}

func TestADestroyEndsWhatAKilledMachineHasLeft(t *testing.T) {
	t.Parallel()
	provider := open(t, t.TempDir(), `(env -i setsid sh -c 'echo $$ >pids; exec sleep 600' &)
until [ -s pids ]; do sleep 0.1; done; kill -s KILL 0`)
	pids := words(t, create(t, provider, key).path("pids"), 1)
	until(t, func() bool { return list(t, provider, "r")[0].Dead })
	_, err := provider.LookupEndpoint(t.Context(), p.LookupEndpointRequest{Key: key})
	require.ErrorIs(t, err, p.ErrLeaseLost)
	require.Equal(t, 1, living(pids))
	destroy(t, provider, key)
	require.Zero(t, living(pids))
}

func TestAMachineEndsWithItsDirectory(t *testing.T) {
	t.Parallel()
	m := create(t, open(t, t.TempDir(), scattered), key)
	pids := words(t, m.path("pids"), scatteredCount)
	require.NoError(t, os.RemoveAll(m.dir))
	until(t, func() bool { return living(pids) == 0 })
}

func TestWhatAScriptFinds(t *testing.T) {
	t.Setenv("SECRET_OF_THE_SERVICE", "x")
	dir := t.TempDir()
	m := create(t, open(t, dir, `mkdir -m 500 readonly; echo $HOME $PHONEHOME $GREETING "[$SECRET_OF_THE_SERVICE]" >&2`), key)
	require.Equal(t, []string{m.dir, m.path("home"), "hello", "[]"}, words(t, m.path(consoleFile), 4))
}

func TestCallsWithoutAMachine(t *testing.T) {
	t.Parallel()
	provider := open(t, t.TempDir(), "")
	_, err := provider.CreateLease(t.Context(), p.CreateLeaseRequest{Key: key, AdoptOnly: true})
	require.ErrorIs(t, err, p.ErrNothingToAdopt)
	late, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = provider.CreateLease(late, p.CreateLeaseRequest{Key: key})
	require.ErrorIs(t, err, p.ErrNotStarted)
	long := p.ExternalKey{Run: "r", Node: p.LogicalNodeID(strings.Repeat("w", 300)), Attempt: 1}
	_, err = provider.CreateLease(t.Context(), p.CreateLeaseRequest{Key: long})
	require.ErrorIs(t, err, p.ErrRejected)
	destroy(t, provider, long)
	destroy(t, provider, key)

	create(t, provider, p.ExternalKey{Run: "other", Node: "a/../b-0", Attempt: 1})
	require.Empty(t, list(t, provider, "r"))
	require.Len(t, list(t, provider, "other"), 1)

	_, err = New(Config{})
	require.ErrorIs(t, err, p.ErrInvalidConfig)
}

// A sweep with a common limit as its mark would kill the processes of others.
func TestADamagedMarkIsNotUsed(t *testing.T) {
	t.Parallel()
	const limit = minMark - 12345
	stranger := exec.Command("bash", "-c", fmt.Sprint("ulimit -S -x ", limit, "; exec sleep 600"))
	require.NoError(t, stranger.Start())
	t.Cleanup(func() { stranger.Process.Kill(); stranger.Wait() })
	pid := strconv.Itoa(stranger.Process.Pid)
	until(t, func() bool { name, _ := os.ReadFile("/proc/" + pid + "/comm"); return string(name) == "sleep\n" })
	provider := open(t, t.TempDir(), "")
	m := provider.machineOf(key)
	require.NoError(t, os.Mkdir(m.dir, 0o700))
	require.NoError(t, os.WriteFile(m.path(markFile), []byte(strconv.Itoa(limit)), 0o600))
	destroy(t, provider, key)
	require.Equal(t, 1, living([]string{pid}))
}
