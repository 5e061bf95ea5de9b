//go:build linux

package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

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

// backend returns a backend for the machines while no controller runs.
func (p *place) backend() *backend.Backend {
	p.t.Helper()
	b, err := backend.Open(backend.Config{Dir: p.dir})
	require.NoError(p.t, err)
	p.t.Cleanup(func() { require.NoError(p.t, b.Close()) })
	return b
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

// A fleet from its start to its teardown, with all commands and two edits.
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

	out := p.ok("teardown")
	require.Contains(t, out, "No machines are left in "+p.dir)
	require.Equal(t, cli.ExitOK, c.end())
	c.await("No machines are left in " + p.dir)
	require.Empty(t, p.machines())
	_, errs, code = p.do("status")
	require.Equal(t, cli.ExitFailed, code)
	require.Equal(t, "fleet: no controller is running in this directory\n", errs)
}

// The fleet scales to 6, 10 and 4 nodes and then gets another image. After each
// step there are exactly the desired machines, and unchanged nodes keep theirs.
func TestScaleAndRoll(t *testing.T) {
	p := newPlace(t, update(workers(6, "v1")))
	c := p.up()
	generation := uint64(0)
	reach := func(nodes int) map[int]string {
		t.Helper()
		generation++
		s := c.converged(generation, nodes)
		machines := p.machines()
		require.Len(t, machines, nodes)
		require.Equal(t, nodes, p.agents(s.Status.RunID))
		return machines
	}
	six := reach(6)
	p.write(update(workers(10, "v1")))
	ten := reach(10)
	for pid := range six {
		require.Contains(t, ten, pid, "growing replaces nothing")
	}
	p.write(update(workers(4, "v1")))
	four := reach(4)
	for pid := range four {
		require.Contains(t, six, pid, "the highest indices go")
	}
	p.write(update(workers(4, "v2")))
	for pid := range reach(4) {
		require.NotContains(t, four, pid, "another image needs another machine")
	}
	p.ok("teardown")
	require.Equal(t, cli.ExitOK, c.end())
}

// A node with a job stays until the job ends, even if the controller is killed
// meanwhile.
func TestNodeFinishesItsJob(t *testing.T) {
	p := newPlace(t, update(workers(2, "v1")))
	c := p.up()
	c.converged(1, 2)
	_, errs, code := p.do("work", "worker-2", "true")
	require.Equal(t, cli.ExitFailed, code)
	require.Equal(t, "fleet: no slot \"worker-2\"\n", errs)
	pipe, begun := filepath.Join(filepath.Dir(p.shape), "pipe"), filepath.Join(filepath.Dir(p.shape), "begun")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	p.ok("work", "worker-1", "echo >"+begun+"; read -r line <"+pipe)
	for deadline := time.Now().Add(patience); ; time.Sleep(time.Millisecond) {
		if _, err := os.Stat(begun); err == nil {
			break
		}
		require.True(t, time.Now().Before(deadline), "the job never began")
	}

	p.write(update(workers(1, "v1")))
	draining := func(f driving.Fleet) bool {
		return f.Status.Generation == 2 && len(f.Slots) == 2 && strings.Contains(f.Slots[1].Text, "finishes its work before it is destroyed")
	}
	c.status("draining", draining)
	c.signal(os.Kill)
	<-c.ended
	c = p.up()
	c.status("draining", draining)
	require.Len(t, p.machines(), 2)
	require.Eventually(t, func() bool {
		_, errs, _ := p.do("work", "worker-1", "true")
		return errs == "sshboot: the node takes no more jobs\n"
	}, patience, 10*time.Millisecond)

	require.NoError(t, os.WriteFile(pipe, []byte("\n"), 0))
	c.converged(2, 1)
	require.Len(t, p.machines(), 1)
}

// An invalid edit is reported with its line, and the previous shape stays in
// effect.
func TestBadEditKeepsTheShape(t *testing.T) {
	p := newPlace(t, update(workers(2, "v1")))
	c := p.up()
	c.converged(1, 2)
	p.write(update("- {groupId: worker, cuont: 9}\n"))
	s := c.status("complaining", func(f driving.Fleet) bool { return f.FileProblem != "" })
	require.Equal(t, p.shape+":2: groups[0].cuont: is not a known field; did you mean \"count\"?\n"+p.shape+":2: groups[0].count: is missing; write 0 for an empty group", s.FileProblem)
	c.await("the shape file is refused, the previous shape stays in effect")
	require.Contains(t, p.ok("status"), "groups[0].cuont: is not a known field")
	c.converged(1, 2)
	require.NoError(t, os.Remove(p.shape))
	c.status("complaining of another thing", func(f driving.Fleet) bool { return strings.Contains(f.FileProblem, "no such file") })
	c.converged(1, 2)
	// Reading a pipe must not block, because the same loop handles interrupts.
	require.NoError(t, unix.Mkfifo(p.shape, 0o600))
	c.status("complaining of a pipe", func(f driving.Fleet) bool { return strings.Contains(f.FileProblem, "is not a regular file") })
	c.converged(1, 2)
	require.NoError(t, os.Remove(p.shape))
	p.write(update(workers(1, "v1")))
	require.Empty(t, c.converged(2, 1).FileProblem)
}

// kill kills the controller, as a power failure does.
func (c *running) kill() {
	c.t.Helper()
	c.signal(syscall.SIGKILL)
	require.Equal(c.t, -1, c.end())
}

// The next controller goes on with the machines of a killed one. None is rented
// twice.
func TestKilledControllerGoesOn(t *testing.T) {
	for _, moment := range []string{"operation=CreateLease", "to=LeaseCreated", "operation=StartBootstrap"} {
		t.Run(moment, func(t *testing.T) {
			p := newPlace(t, update(workers(6, "v1")))
			c := p.up()
			c.await(moment)
			c.kill()
			rented := p.machines()

			c = p.up()
			c.converged(1, 6)
			machines := p.machines()
			require.Len(t, machines, 6)
			require.Subset(t, machines, rented)
		})
	}
}

var joinAt = regexp.MustCompile(` SWACTOR_ORCH_ADDR=(\S+) `)

// A restart changes neither machines nor the address where agents join. A change
// of the shape file takes effect even if no controller was running.
func TestRestart(t *testing.T) {
	p := newPlace(t, update(workers(2, "v1")))
	c := p.up()
	first := c.converged(1, 2)
	machines := p.machines()
	c.signal(syscall.SIGTERM)
	require.Equal(t, cli.ExitOK, c.end())
	c.await("2 machines keep running. The next up continues with them. To give them back, run: localfleet teardown -dir " + p.dir)

	address := ""
	for _, environment := range p.find("environ", " SWACTOR_RUN="+string(first.Status.RunID)+" ") {
		address = joinAt.FindStringSubmatch(environment)[1]
	}
	listener, err := net.Listen("tcp", address)
	require.NoError(t, err)
	_, errs, code := p.do("up", "-shape", p.shape)
	require.Equal(t, cli.ExitFailed, code)
	require.Contains(t, errs, "the address where agents join cannot be used: listen tcp "+address)
	require.NoError(t, listener.Close())

	c = p.up()
	require.Equal(t, first.Status.RunID, c.converged(1, 2).Status.RunID)
	require.Equal(t, machines, p.machines())
	conn, err := net.Dial("tcp", address)
	require.NoError(t, err)
	require.NoError(t, conn.Close())
	c.kill()
	text, _ := c.output()
	require.NotContains(t, text, "msg=Dispatch")

	// The file changes and a machine dies while no controller runs.
	p.write(update(workers(3, "v1")))
	dead := slices.Min(slices.Collect(maps.Keys(machines)))
	require.NoError(t, syscall.Kill(-dead, syscall.SIGKILL))
	delete(machines, dead)
	b := p.backend()
	require.Eventually(t, func() bool {
		all, err := b.Machines()
		return err == nil && slices.ContainsFunc(all, func(m backend.Machine) bool { return m.State == backend.Dead })
	}, patience, 5*time.Millisecond)
	c = p.up()
	c.await("the provider lists it as dead")
	c.converged(2, 3)
	require.Subset(t, p.machines(), machines)
}

// A machine that no slot remembers is found in the list and destroyed.
func TestOrphan(t *testing.T) {
	p := newPlace(t, update(workers(1, "v1")))
	c := p.up()
	run := c.converged(1, 1).Status.RunID
	machines := p.machines()
	c.kill()
	leak := func() {
		t.Helper()
		key := provisioning.ExternalKey{Run: run, Node: "worker-7", Attempt: 1}
		_, err := p.backend().CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
		require.NoError(t, err)
		require.Len(t, p.machines(), 2)
	}
	leak()

	c = p.up()
	c.await("created for worker-7, attempt 1")
	c.await("/orphans-0 ")
	c.converged(1, 1)
	require.Equal(t, machines, p.machines())

	c.kill()
	leak()
	require.Contains(t, p.ok("teardown"), "No machines are left in "+p.dir)
	require.Empty(t, p.machines())
}

// The machines that a restored backup of fleet.db does not know are kept until the
// command resume.
func TestRestoredBackup(t *testing.T) {
	p := newPlace(t, update(workers(1, "v1")))
	c := p.up()
	c.converged(1, 1)
	c.kill()
	known := p.machines()
	backup, err := os.ReadFile(filepath.Join(p.dir, "fleet.db"))
	require.NoError(t, err)
	p.write(update(workers(3, "v1")))
	c = p.up()
	c.converged(2, 3)
	c.kill()
	all := p.machines()
	require.NoError(t, os.WriteFile(filepath.Join(p.dir, "fleet.db"), backup, 0o600))
	p.write(update(workers(1, "v1")))

	c = p.up()
	c.status("paused", func(f driving.Fleet) bool { return f.Status.Paused && len(f.Slots) == 3 })
	out := p.ok("status")
	require.Contains(t, out, "generation 1: paused, 1 of 1 ready, 3 with a machine\n")
	require.Regexp(t, `(?m)^/orphans-1: `, out)
	require.Regexp(t, `lease run-`, p.ok("explain", "/orphans-0"))
	require.Equal(t, all, p.machines())
	p.ok("resume")
	c.converged(1, 1)
	require.Equal(t, known, p.machines())
}

// killedTeardown returns a place whose teardown was killed while machines were left. The kill
// races with the teardown, which takes only milliseconds, so that may need several tries.
func killedTeardown(t *testing.T) (*place, provisioning.RunID) {
	for range 5 {
		p := newPlace(t, update(workers(6, "v1")))
		c := p.up()
		run := c.converged(1, 6).Status.RunID
		c.kill()
		c = p.start("teardown")
		c.await("msg=Deleting")
		if err := c.cmd.Process.Kill(); !errors.Is(err, os.ErrProcessDone) {
			require.NoError(t, err)
		}
		c.end()
		if len(p.machines()) > 0 {
			return p, run
		}
	}
	t.Fatal("each teardown was over before it was killed")
	return nil, ""
}

// A killed teardown goes on at the next start of a controller, which then exits.
// After that, a new run begins.
func TestTeardownGoesOn(t *testing.T) {
	p, run := killedTeardown(t)
	c := p.up()
	require.Equal(t, cli.ExitOK, c.end())
	c.await("No machines are left in " + p.dir)
	require.Empty(t, p.machines())

	c = p.up()
	require.NotEqual(t, run, c.converged(1, 6).Status.RunID)
	c.kill()

	// Without the store, only the directory says which machines there are.
	require.NoError(t, os.WriteFile(filepath.Join(p.dir, "fleet.db"), []byte("damaged"), 0o600))
	_, errs, code := p.do("teardown")
	require.Equal(t, cli.ExitFailed, code)
	require.Contains(t, errs, "destroy all machines with: localfleet teardown -dir "+p.dir+" -force")
	require.Len(t, p.machines(), 6)
	require.Contains(t, p.ok("teardown", "-force"), "Destroyed 6 machines. No machines are left in "+p.dir)
}

// A second interrupt exits immediately, even if the first one is blocked, here
// by an output that is not read.
func TestSecondInterruptLeavesAtOnce(t *testing.T) {
	p := newPlace(t, update(workers(12, "v1")))
	reader, writer, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { reader.Close() })
	_, err = unix.FcntlInt(writer.Fd(), unix.F_SETPIPE_SZ, 4096)
	require.NoError(t, err)
	c := p.begin("up", "-v", "-shape", p.shape)
	c.cmd.Stdout = writer
	errs, err := c.cmd.StderrPipe()
	require.NoError(t, err)
	c.run(errs)
	require.NoError(t, writer.Close())
	require.Eventually(t, func() bool {
		f, err := driving.Look(t.Context(), p.dir)
		return err == nil && f.Status.Driver.HookTook > 100*time.Millisecond
	}, patience, 20*time.Millisecond)
	c.signal(os.Interrupt)
	c.await("interrupt: stopping")
	c.signal(os.Interrupt)
	require.Equal(t, driving.ExitAtOnce, c.end())
}

// The fleet recovers from random faults.
func TestChaosHeals(t *testing.T) {
	lasting, nodes := time.Minute, 8
	if testing.Short() {
		lasting, nodes = 5*time.Second, 3
	}
	p := newPlace(t, update(workers(nodes, "v1")))
	c := p.up()
	c.converged(1, nodes)
	out := p.ok("chaos", "-for", lasting.String(), "-every", "500ms", "-seed", "1")
	t.Log(out)
	require.Contains(t, out, "killed the ")
	// The status may not show the last faults yet, so count the processes too.
	require.Eventually(t, func() bool {
		return p.agents(c.converged(1, nodes).Status.RunID) == nodes && len(p.machines()) == nodes
	}, patience, 100*time.Millisecond)
	machines, err := os.ReadDir(filepath.Join(p.dir, "machines"))
	require.NoError(t, err)
	require.Len(t, machines, nodes)
	text, _ := c.output()
	require.Contains(t, text, "msg=AttemptFailed")
	p.ok("teardown")
	require.Equal(t, cli.ExitOK, c.end())
}

func TestTeardownOfAnEmptyPlace(t *testing.T) {
	p := newPlace(t, update())
	require.Equal(t, "There is no fleet in "+p.dir+".\n", p.ok("teardown"))
	require.NoDirExists(t, p.dir)

	// A directory of something else, given by mistake, is left unchanged.
	require.NoError(t, os.Mkdir(p.dir, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(p.dir, "letter"), nil, 0o600))
	require.Equal(t, "There is no fleet in "+p.dir+".\n", p.ok("teardown"))
	entries, err := os.ReadDir(p.dir)
	require.NoError(t, err)
	require.Len(t, entries, 1)
}

// The name of the directory may contain special characters.
func TestPlaceWithAnOddName(t *testing.T) {
	p := newPlace(t, update(workers(1, "v1")))
	p.dir += " ünï 'q' \"$HOME\" 火\n"
	c := p.up()
	c.converged(1, 1)
	p.ok("teardown")
	require.Equal(t, cli.ExitOK, c.end())
	require.Empty(t, p.machines())

	odd := *p
	odd.dir += ":x" // a colon separates the entries of PATH
	_, errs, code := odd.do("up", "-shape", p.shape)
	require.Equal(t, cli.ExitFailed, code)
	require.Contains(t, errs, "a path with \":\" cannot be in the PATH of machines")
}

func TestPlanNeedsNoController(t *testing.T) {
	p := newPlace(t, "")
	require.Equal(t, `No controller is running. This is the plan for a new fleet.
generation 1: 6 to insert, 0 to replace, 0 to delete
insert   trainer-0
insert   trainer-1
insert   worker-0
insert   worker-1
insert   worker-2
insert   worker-3
`, p.ok("plan", "-shape", "fleet.yaml"))
	require.NoDirExists(t, p.dir)
}

func TestWrongUsage(t *testing.T) {
	p := newPlace(t, "groups: 5\n")
	for _, c := range []struct {
		args []string
		code int
		errs string
	}{
		{[]string{"fly"}, cli.ExitUsage, "usage: localfleet COMMAND"},
		{[]string{"help"}, cli.ExitOK, "usage: localfleet COMMAND"},
		{[]string{"explain"}, cli.ExitUsage, "0 arguments, must be 1"},
		{[]string{"status", "x"}, cli.ExitUsage, "1 arguments, must be 0"},
		{[]string{"up", "-nosuch"}, cli.ExitUsage, "flag provided but not defined"},
		{[]string{"chaos", "-every", "0s"}, cli.ExitUsage, "-every must be positive"},
		{[]string{"up", "-shape", p.shape}, cli.ExitFailed, p.shape + ":1: groups: is \"5\", must be a list\n"},
		{[]string{"up", "-shape", p.shape + ".none"}, cli.ExitFailed, "no such file"},
		{[]string{"chaos", "-for", "1s"}, cli.ExitFailed, "no controller is running"},
	} {
		out, errs, code := p.do(c.args...)
		require.Equal(t, c.code, code, "%v: %s%s", c.args, out, errs)
		require.Contains(t, errs, c.errs, "%v", c.args)
	}
	require.NoDirExists(t, p.dir, "nothing was created")
}
