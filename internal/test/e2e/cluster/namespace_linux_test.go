//go:build proof

// This file gives each test its namespaces, and runs programs in them.

package cluster

import (
	"bufio"
	"cmp"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

const (
	root = "../../../.."
	// patience is far above the longest wait on a busy computer. Only a failing test uses it up.
	patience = 20 * time.Minute
)

// The tests mostly wait, so by default they all run at once, however few cores there are.
func TestMain(m *testing.M) {
	if err := flag.Set("test.parallel", "32"); err != nil {
		log.Fatal(err)
	}
	m.Run()
	for _, text := range failures.Range {
		fmt.Print(text)
	}
}

// failures has the failed assertions of each test. They are repeated at the end, because the logs of the machines and the
// output of the other tests bury them.
var failures sync.Map

// failedAssertion matches what testify prints for one.
var failedAssertion = regexp.MustCompile(`(?m)^ +\tError Trace:.*\n(?: +\t.*\n)*`)

// buildService returns the path of provisiond. $PROVISIOND can name a binary to test, such as one from make dist.
var buildService = sync.OnceValues(func() (string, error) {
	binary, err := filepath.Abs(cmp.Or(os.Getenv("PROVISIOND"), root+"/bin/provisiond"))
	if err != nil || os.Getenv("PROVISIOND") != "" {
		return binary, err
	}
	if out, err := exec.Command("go", "build", "-C", root+"/cmd/provisiond", "-o", binary, ".").CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return binary, nil
})

// isolated runs body in a new process with its own namespaces, beside the other tests. It first checks that
// the programs are installed.
func isolated(t *testing.T, programs []string, body func(*lab)) {
	if !verify.Full() {
		t.Skip("this test needs root and real servers; make e2e ONLY=cluster runs it")
	}
	if os.Getenv("ISOLATED_TEST") == t.Name() {
		require.Empty(t, run(t, "ip", "route", "show", "default"))
		for _, program := range append(programs, "curl", "pgrep") {
			_, err := exec.LookPath(program)
			require.NoError(t, err, "run .ci/install DIR full, and put DIR first in the PATH")
		}
		t.Cleanup(func() { showLogsOfFailure(t) })
		body(&lab{T: t})
		return
	}
	t.Parallel()
	binary, err := buildService() // outside the namespaces, because it may download modules
	require.NoError(t, err)
	bin, err := filepath.Abs("testdata/bin")
	require.NoError(t, err)
	dir, err := os.MkdirTemp("", "cluster") // the path of a t.TempDir is too long for a socket
	require.NoError(t, err)
	defer os.Remove(dir)
	searched := append(glob(t, "/usr/lib/postgresql/*/bin"), os.Getenv("PATH"), "/usr/sbin")

	cmd := exec.Command("unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", bin+"/isolate",
		os.Args[0], "-verify", "-test.v", fmt.Sprint("-test.short=", testing.Short()), "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{"ISOLATED_TEST=" + t.Name(), "DIR=" + dir, "HOME=" + dir, "PROVISIOND=" + binary, "PATH=" + strings.Join(searched, ":")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setsid: true}
	runtime.LockOSThread() // the signal is sent when this thread ends
	defer runtime.UnlockOSThread()
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(t, cmd.Start())
	var passed bool
	var output strings.Builder
	lines := bufio.NewScanner(io.TeeReader(out, &output))
	for lines.Scan() {
		switch line := lines.Text(); {
		case strings.HasPrefix(line, verify.Mark): // make verify finds a figure only at the start of a line
			fmt.Println(line)
		case strings.HasPrefix(line, "--- PASS: "+t.Name()):
			passed = true
		case line != "":
			fmt.Fprintln(t.Output(), line)
		}
	}
	failures.Store(t.Name(), strings.Join(failedAssertion.FindAllString(output.String(), -1), ""))
	require.NoError(t, lines.Err())
	require.NoError(t, cmd.Wait())
	require.True(t, passed, "the test has not run in its namespaces")
}

// long is isolated for a test that the short form leaves out.
func long(t *testing.T, programs []string, body func(*lab)) {
	if testing.Short() {
		t.Skip("only the full form runs this test")
	}
	isolated(t, programs, body)
}

// path returns the path of a file in the directory of the test.
func path(names ...string) string { return filepath.Join(os.Getenv("DIR"), filepath.Join(names...)) }

func write(t *testing.T, file, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	return string(text)
}

func glob(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(pattern)
	require.NoError(t, err)
	return files
}

// replace fails if a text that the test has taken from the manual no longer has the part.
func replace(t *testing.T, text, part, with string) string {
	t.Helper()
	require.Contains(t, text, part)
	return strings.Replace(text, part, with, 1)
}

func run(t *testing.T, command ...string) string {
	t.Helper()
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	require.NoError(t, err, "%q: %s", command, out)
	return strings.TrimSpace(string(out))
}

// start starts a program that writes to NAME.log. It gets its own session, because Linux may share the CPU
// equally among sessions (see autogroup in sched(7)), and each machine has several.
func start(t *testing.T, name string, command ...string) *exec.Cmd {
	t.Helper()
	file, err := os.OpenFile(path(name+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	require.NoError(t, err)
	defer file.Close()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = file, file, &syscall.SysProcAttr{Setsid: true}
	require.NoError(t, cmd.Start())
	return cmd
}

// await calls check until it returns nil. Its error says what is still missing.
func await(t *testing.T, what string, check func() error) {
	t.Helper()
	began := time.Now()
	for err := check(); err != nil; err = check() {
		require.Less(t, time.Since(began), patience, "gave up waiting until %s: %v", what, err)
		time.Sleep(250 * time.Millisecond)
	}
	t.Logf("%s %s", time.Now().Format(time.TimeOnly), what)
}

// unless returns an error for await, unless the condition holds.
func unless(holds bool, format string, args ...any) error {
	if holds {
		return nil
	}
	return fmt.Errorf(format, args...)
}

func showLogsOfFailure(t *testing.T) {
	if !t.Failed() {
		return
	}
	for _, pattern := range []string{"starts", "*.log", "disk-*/console", "disk-*/phonehome-*/log"} {
		for _, file := range glob(t, path(pattern)) {
			text, err := os.ReadFile(file)
			t.Logf("%s (%v) ends with:\n%s", file, err, text[max(0, len(text)-8000):])
		}
	}
}
