// This file gives each test its namespaces, and runs programs in them.

package jobsystems

import (
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

const (
	host = "10.77.0.1"
	// patience is above the longest wait on a busy computer. Only a failing test uses it up.
	// The longest follows a kill just after a create: the provider's settle time and its jitter take up to three minutes.
	patience = 4 * time.Minute
)

// The test binary is also the service and Gitea's runner.
func TestMain(m *testing.M) {
	switch os.Args[len(os.Args)-1] {
	case "service":
		log.Fatal(serve())
	case "runner":
		runOneJob(registration{Address: os.Getenv("GITEA_INSTANCE_URL"), UUID: os.Getenv("GITEA_RUNNER_UUID"), Token: os.Getenv("GITEA_RUNNER_TOKEN")})
	case "daemon":
		runOneJob(declareFromFile())
	default:
		os.Exit(m.Run())
	}
}

// isolated runs body in a new process with namespaces of its own, beside the other tests. The
// preparations run before that, outside the namespaces.
func isolated(t *testing.T, body func(*testing.T), preparations ...func(*testing.T)) {
	if os.Getenv("ISOLATED_TEST") == t.Name() {
		require.Empty(t, run(t, "ip", "route", "show", "default"))
		require.NoError(t, os.Mkdir(path("began"), 0o755))
		require.NoError(t, os.Mkdir(path("finish"), 0o755))
		t.Cleanup(func() { showLogsOfFailure(t) })
		body(t)
		return
	}
	t.Parallel()
	for _, prepare := range preparations {
		prepare(t)
	}
	bin, err := filepath.Abs("testdata/bin")
	require.NoError(t, err)
	dir, err := os.MkdirTemp("", "jobs") // Slurm's user cannot enter a t.TempDir
	require.NoError(t, err)
	defer os.Remove(dir)
	cmd := exec.Command("unshare", "--net", "--uts", "--pid", "--fork", "--mount-proc", "--kill-child", bin+"/isolate",
		os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$", fmt.Sprint("-test.short=", testing.Short()), fmt.Sprint("-verify=", verify.Full()))
	cmd.Env = []string{"ISOLATED_TEST=" + t.Name(), "DIR=" + dir, "HOME=" + dir, "HOST=" + host, "PROVISIOND=" + os.Getenv("PROVISIOND"),
		"SLURM_CONF=" + dir + "/slurm.conf", "PATH=" + bin + ":" + os.Getenv("PATH") + ":/usr/sbin"}
	// The test gets a session for the same reason as the programs of start.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setsid: true}
	runtime.LockOSThread() // the signal is sent when this thread ends
	defer runtime.UnlockOSThread()
	out, err := cmd.CombinedOutput()
	t.Log("\n" + string(out))
	for line := range strings.Lines(string(out)) {
		if strings.HasPrefix(line, verify.Mark) { // make verify would not find it in the log, which is indented
			fmt.Print("\n" + line)
		}
	}
	require.NoError(t, err)
	require.Contains(t, string(out), "--- PASS: "+t.Name())
}

// path returns the path of a file in the directory of the test.
func path(names ...string) string { return filepath.Join(os.Getenv("DIR"), filepath.Join(names...)) }

func write(t *testing.T, name, text string) {
	require.NoError(t, os.WriteFile(path(name), []byte(text), 0o755))
}

func read(t *testing.T, name string) string {
	text, err := os.ReadFile(path(name))
	require.NoError(t, err)
	return string(text)
}

// expand copies a file of testdata, and replaces its variables.
func expand(t *testing.T, from, to string) {
	text, err := os.ReadFile("testdata/" + from)
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(filepath.Dir(to), 0o755))
	require.NoError(t, os.WriteFile(to, []byte(os.ExpandEnv(string(text))), 0o644))
}

func run(t *testing.T, command ...string) string {
	t.Helper()
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	require.NoError(t, err, "%q: %s", command, out)
	return strings.TrimSpace(string(out))
}

// start starts a program that writes to NAME.log, and returns a function that kills it.
//
// The program gets a session of its own, because Linux may share the CPU equally among sessions (see autogroup in
// sched(7)). Each machine has several, so the servers of all tests together would get no more than one agent.
func start(t *testing.T, name string, env []string, command ...string) (kill func()) {
	file, err := os.OpenFile(path(name+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	require.NoError(t, err)
	defer file.Close()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), file, file
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	require.NoError(t, cmd.Start())
	return func() {
		cmd.Process.Kill() // it may have ended
		cmd.Wait()
	}
}

func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	began := time.Now()
	for !holds() {
		require.Less(t, time.Since(began), patience, "gave up waiting until %s", what)
		time.Sleep(time.Second)
	}
	t.Logf("%s %s", time.Now().Format(time.TimeOnly), what)
}

func showLogsOfFailure(t *testing.T) {
	if !t.Failed() {
		return
	}
	for _, pattern := range []string{"*.log", "machines/*/console", "machines/*/home/log", "disk-*/phonehome-*/log"} {
		files, _ := filepath.Glob(path(pattern)) // the patterns are valid
		for _, file := range files {
			text, err := os.ReadFile(file)
			t.Logf("%s (%v) ends with:\n%s", file, err, text[max(0, len(text)-6000):])
		}
	}
}
