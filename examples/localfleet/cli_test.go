//go:build linux

package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/examples/localfleet/cli"
	"github.com/swactor/provisioning/examples/localfleet/driving"
	"github.com/swactor/provisioning/examples/localfleet/internal/backend"
	"github.com/swactor/provisioning/examples/localfleet/leftover"
)

// asProgram is the environment variable that makes the test binary run as
// localfleet.
const asProgram = "LOCALFLEET_TEST_PROGRAM"

func TestMain(m *testing.M) {
	backend.Main() // if this is a machine of a test, or its agent
	if os.Getenv(asProgram) != "" {
		os.Exit(program.Main())
	}
	os.Exit(leftover.Run(m))
}

// patience is the timeout of all waits. It allows for slow computers.
const patience = time.Minute

// place is the directory of a fleet and its shape file. When the test ends, all
// machines are destroyed and nothing may be left.
type place struct {
	t     *testing.T
	dir   string
	shape string
}

func newPlace(t *testing.T, shape string) *place {
	dir, err := os.MkdirTemp("", "fleet") // t.TempDir is too long for the path of a socket
	require.NoError(t, err)
	p := &place{t: t, dir: filepath.Join(dir, "d"), shape: filepath.Join(dir, "fleet.yaml")}
	p.write(shape)
	t.Cleanup(func() {
		defer p.kill() // if teardown failed
		out, errs, code := p.do("teardown")
		require.Zero(t, code, "%s%s", out, errs)
		require.Contains(t, out, p.dir)
		require.Empty(t, p.machines())
		machines, err := os.ReadDir(filepath.Join(p.dir, "machines"))
		if !errors.Is(err, os.ErrNotExist) {
			require.NoError(t, err)
		}
		require.Empty(t, machines)
		require.NoError(t, os.RemoveAll(dir))
	})
	return p
}

func (p *place) write(shape string) {
	p.t.Helper()
	require.NoError(p.t, os.WriteFile(p.shape, []byte(shape), 0o600))
}

func (p *place) find(name, text string) map[int]string {
	p.t.Helper()
	found, err := leftover.Processes(name, text)
	require.NoError(p.t, err)
	return found
}

// machines returns the processes of all machines of this place with their
// command lines, according to the system. It skips processes that do not head a
// process group: a machine has forked them and they have not called exec yet. It
// also skips the shells that start machines.
func (p *place) machines() map[int]string {
	p.t.Helper()
	found := p.find("cmdline", " machine "+p.dir+"/machines/")
	maps.DeleteFunc(found, func(pid int, command string) bool {
		group, err := syscall.Getpgid(pid)
		return err != nil || group != pid || strings.HasPrefix(command, " /bin/sh ")
	})
	return found
}

// agents counts the running agents of a run.
func (p *place) agents(run provisioning.RunID) int {
	p.t.Helper()
	return len(p.find("environ", " SWACTOR_RUN="+string(run)+" "))
}

func (p *place) kill() {
	for pid := range p.machines() {
		syscall.Kill(-pid, syscall.SIGKILL)
	}
}

func (p *place) command(args ...string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], append(args, "-dir", p.dir)...)
	cmd.Env = append(os.Environ(), asProgram+"=1")
	return cmd
}

// do runs a command to its end.
func (p *place) do(args ...string) (out, errs string, code int) {
	p.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd := p.command(args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	require.NoError(p.t, cmd.Start())
	timer := time.AfterFunc(3*patience, func() { cmd.Process.Kill() })
	defer timer.Stop()
	if err := cmd.Wait(); err != nil {
		exit, ok := errors.AsType[*exec.ExitError](err)
		require.True(p.t, ok, "%v", err)
		code = exit.ExitCode()
	}
	return stdout.String(), stderr.String(), code
}

// ok runs a command that must succeed and returns what it printed.
func (p *place) ok(args ...string) string {
	p.t.Helper()
	out, errs, code := p.do(args...)
	require.Zero(p.t, code, "%v: %s%s", args, out, errs)
	return out
}

// running is a "localfleet up".
type running struct {
	*place
	cmd   *exec.Cmd
	ended chan struct{}

	mu   sync.Mutex
	text strings.Builder
	more chan struct{} // closed at the next line
}

// up starts a controller and waits until it runs.
func (p *place) up(args ...string) *running {
	p.t.Helper()
	return p.start(append([]string{"up", "-v", "-shape", p.shape, "-boot-delay", "100ms"}, args...)...)
}

// start starts a command that runs a controller, and waits until it runs.
func (p *place) start(args ...string) *running {
	p.t.Helper()
	c := p.begin(args...)
	out, err := c.cmd.StdoutPipe()
	require.NoError(p.t, err)
	errs, err := c.cmd.StderrPipe()
	require.NoError(p.t, err)
	c.run(out, errs)
	c.await(" in " + p.dir)
	return c
}

func (p *place) begin(args ...string) *running {
	return &running{place: p, cmd: p.command(args...), ended: make(chan struct{}), more: make(chan struct{})}
}

// run starts the command and reads its output.
func (c *running) run(pipes ...io.Reader) {
	c.t.Helper()
	require.NoError(c.t, c.cmd.Start())
	var reading sync.WaitGroup
	for _, pipe := range pipes {
		reading.Go(func() { c.read(pipe) })
	}
	go func() {
		reading.Wait()
		c.cmd.Wait() // its status is in ProcessState
		close(c.ended)
	}()
	c.t.Cleanup(func() {
		c.cmd.Process.Kill()
		<-c.ended
	})
}

func (c *running) read(pipe io.Reader) {
	lines := bufio.NewScanner(pipe)
	for lines.Scan() {
		c.mu.Lock()
		c.text.WriteString(lines.Text() + "\n")
		close(c.more)
		c.more = make(chan struct{})
		c.mu.Unlock()
	}
}

func (c *running) output() (string, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.text.String(), c.more
}

// await waits until the output contains a text.
func (c *running) await(what string) {
	c.t.Helper()
	deadline := time.After(patience)
	for {
		text, more := c.output()
		if strings.Contains(text, what) {
			return
		}
		select {
		case <-more:
		case <-c.ended:
			text, _ = c.output()
			require.Contains(c.t, text, what, "it exited without printing this")
			return
		case <-deadline:
			require.Fail(c.t, "missing in the output: "+what, text)
		}
	}
}

// status waits until wanted returns true for the state of the fleet.
func (c *running) status(what string, wanted func(driving.Fleet) bool) driving.Fleet {
	c.t.Helper()
	var last driving.Fleet
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		f, err := driving.Look(c.t.Context(), c.dir)
		require.NoError(c.t, err)
		if last = f; wanted(f) {
			return f
		}
	}
	require.Fail(c.t, "never "+what, "%+v", last)
	return last
}

func (c *running) converged(generation uint64, nodes int) driving.Fleet {
	c.t.Helper()
	return c.status("converged", func(f driving.Fleet) bool {
		return f.Status.Converged && f.Status.Generation == generation && f.Status.Ready == nodes && len(f.Slots) == nodes
	})
}

func (c *running) signal(s os.Signal) { require.NoError(c.t, c.cmd.Process.Signal(s)) }

// end waits until the controller exits and returns the exit status.
func (c *running) end() int {
	c.t.Helper()
	select {
	case <-c.ended:
	case <-time.After(patience):
		text, _ := c.output()
		require.Fail(c.t, "it does not exit", text)
	}
	return c.cmd.ProcessState.ExitCode()
}

func update(groups ...string) string {
	if len(groups) == 0 {
		return "groups: []\n"
	}
	return "groups:\n" + strings.Join(groups, "")
}

func workers(count int, image string) string {
	return fmt.Sprintf("- {groupId: worker, count: %d, shape: {image: %q}}\n", count, image)
}

const trainers = "- {groupId: trainer, role: trainer, count: 2, shape: {image: \"trainer:v1\"}}\n"

// A fleet from its start to its teardown, through edits, a crash of the controller and lost machines.
func TestLifeOfAFleet(t *testing.T) {
	p := newPlace(t, update(trainers, workers(3, "v1")))
	c := p.up("-http", "127.0.0.1:0")
	c.converged(1, 5)
	require.Len(t, p.machines(), 5)

	require.Contains(t, p.ok("status"), "generation 1: converged, 5 of 5 ready, 5 with a machine\n")
	require.Regexp(t, `(?m)^worker-2: ready.* \[R11 steady\]$`, p.ok("status"))
	require.Regexp(t, `(?s)^worker-1: ready.*\n  attempt \d+, image "v1"\n  lease run-.*\n  endpoint 127\.0\.0\.1:\d+\n  agent swactor-`, p.ok("explain", "worker-1"))
	_, errs, code := p.do("explain", "worker-3")
	require.Equal(t, cli.ExitFailed, code)
	require.Equal(t, "fleet: no slot \"worker-3\"\n", errs)
	text, _ := c.output()
	response, err := http.Get(regexp.MustCompile(`page at (http://\S+)`).FindStringSubmatch(text)[1] + "metrics")
	require.NoError(t, err)
	metrics, err := io.ReadAll(response.Body)
	require.NoError(t, errors.Join(err, response.Body.Close()))
	require.Contains(t, string(metrics), "\nprovisioning_slots_ready 5\n")

	socket, err := os.Stat(filepath.Join(p.dir, "control.sock"))
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), socket.Mode().Perm())

	_, errs, code = p.do("up", "-shape", p.shape)
	require.Equal(t, cli.ExitFailed, code)
	require.Equal(t, "fleet: a controller is running in this directory: "+p.dir+"\n", errs)

	// Plan an edit, then apply it.
	other := filepath.Join(filepath.Dir(p.shape), "other.yaml")
	require.NoError(t, os.WriteFile(other, []byte(update(workers(4, "v2"))), 0o600))
	require.Regexp(t, `generation 2: 1 to insert, 3 to replace, 2 to delete.*
insert +worker-3
replace +worker-0
replace +worker-1
replace +worker-2
delete +trainer-0
delete +trainer-1
`, p.ok("plan", "-shape", other))
	require.Contains(t, p.ok("plan", "-shape", p.shape), "generation 1: 0 to insert, 0 to replace, 0 to delete\n")
	c.converged(1, 5) // planning changed nothing
	p.write(update(workers(4, "v2")))
	c.converged(2, 4)
	require.Len(t, p.machines(), 4)

	// The same content in another layout is not a change.
	p.write("# another layout\n" + update("- {count: 4, groupId: \"worker\", shape: {image: v2}}\n"))
	require.Eventually(t, func() bool {
		text, _ := c.output()
		return strings.Count(text, "the shape file was read") == 2
	}, patience, 10*time.Millisecond)
	c.converged(2, 4)

	// An invalid edit is reported with its line, and changes nothing.
	p.write(update("- {groupId: worker, cuont: 9}\n"))
	c.status("complaining", func(f driving.Fleet) bool { return strings.Contains(f.FileProblem, ":2: groups[0].cuont") })
	c.converged(2, 4)

	// A node with a job stays until the job ends, even if the controller is killed meanwhile.
	machines := p.machines()
	pipe, begun := filepath.Join(filepath.Dir(p.shape), "pipe"), filepath.Join(filepath.Dir(p.shape), "begun")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	p.ok("work", "worker-3", "echo >"+begun+"; read -r line <"+pipe)
	for deadline := time.Now().Add(patience); ; time.Sleep(time.Millisecond) {
		if _, err := os.Stat(begun); err == nil {
			break
		}
		require.True(t, time.Now().Before(deadline), "the job never began")
	}

	p.write(update(workers(3, "v2")))
	draining := func(f driving.Fleet) bool {
		return f.Status.Generation == 3 && len(f.Slots) == 4 && strings.Contains(f.Slots[3].Text, "finishes its work before it is destroyed")
	}
	c.status("draining", draining)
	c.signal(os.Kill)
	<-c.ended
	c = p.up()
	c.status("draining", draining)
	require.Equal(t, machines, p.machines())
	require.Eventually(t, func() bool {
		_, errs, _ := p.do("work", "worker-3", "true")
		return errs == "sshboot: the node takes no more jobs\n"
	}, patience, 10*time.Millisecond)

	require.NoError(t, os.WriteFile(pipe, []byte("\n"), 0))
	c.converged(3, 3)
	require.Len(t, p.machines(), 3)

	// The fleet recovers from random faults. The status may not show the last ones yet, so count the processes too.
	require.Contains(t, p.ok("chaos", "-for", "5s", "-every", "500ms", "-seed", "1"), "killed the ")
	c.await("msg=AttemptFailed")
	require.Eventually(t, func() bool {
		return p.agents(c.converged(3, 3).Status.RunID) == 3 && len(p.machines()) == 3
	}, patience, 100*time.Millisecond)

	out := p.ok("teardown")
	require.Contains(t, out, "No machines are left in "+p.dir)
	require.Equal(t, cli.ExitOK, c.end())
	c.await("No machines are left in " + p.dir)
	require.Empty(t, p.machines())
	_, errs, code = p.do("status")
	require.Equal(t, cli.ExitFailed, code)
	require.Equal(t, "fleet: no controller is running in this directory\n", errs)
}
