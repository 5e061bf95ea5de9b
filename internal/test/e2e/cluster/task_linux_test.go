//go:build proof

// This file runs PyTorch and MPICH as tasks under "run -until-done", with the jobs testdata/train.py and testdata/darts.c.
//
// Both jobs use three files in the directory of the test, which outlives the machines as shared storage does:
//
//	checkpoint  is written after every tenth step, and read at each start
//	allowed     is the number of steps after which the job holds, so that a fault surely meets it in mid-run
//	holds       gets a line "FIRST DONE" when the job begins to hold: the step at which it has started, and its present one

package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

const (
	taskRanks          = 3
	taskSteps          = 70
	checkpointInterval = 10
)

// Both tasks have the least tolerance, which is how long they wait for a machine that is lost without a notice.
const pytorchTask = `
  train:
    count: 3
    shape: {image: v1}
    membership: gang
    health: {toleranceSeconds: 3m}
    task: {maxRestarts: 10, maxDuration: 2h}
    command: [counted, torch-rank]
`

// The other ranks outlive the job, as an SSH server does. So only the leader can end this task.
const mpichTask = `
  train:
    count: 3
    shape: {image: v1}
    membership: gang
    health: {toleranceSeconds: 3m}
    task: {successPolicy: leader, maxDuration: 2h}
    env: {MPI_PROGRAM: darts}
    command: [counted, sh, -c, '[ "$SWACTOR_INDEX" != 0 ] || exec mpi-rank; mpi-rank; exec sleep infinity']
`

func TestPyTorchTrainsToTheSameWeightsThroughFaults(t *testing.T) {
	long(t, []string{"torchrun"}, func(l *lab) {
		write(l.T, path("train.py"), read(l.T, "testdata/train.py"))
		k := &task{lab: l, name: "PyTorch", process: "python"}
		want := k.runUndisturbed(pytorchTask)
		k.runIntoFaults()

		// Its peers exit with errors too, and with the same status.
		k.advance(65)
		bad := k.ranks()[2]
		k.survive("a machine keeps raising an error", []machine{bad}, func() { write(l.T, path("broken-"+bad.id), "") })

		output := k.finishWith(want, 2)
		require.Regexp(l, `(?m)^train-2 .*this machine has a bad device$`, output)
	})
}

func TestMPICHComputesTheSameResultThroughFaults(t *testing.T) {
	long(t, []string{"mpicc.mpich", "mpiexec.hydra", "perl"}, func(l *lab) {
		run(l.T, "mpicc.mpich", "-o", path("darts"), "testdata/darts.c")
		k := &task{lab: l, name: "MPICH", process: "darts"}
		want := k.runUndisturbed(mpichTask)
		require.Contains(l, want, "pi is near 3.14")
		k.runIntoFaults()
		k.finishWith(want, 1)
	})
}

// task is a lab whose only group is a task.
type task struct {
	*lab
	name    string
	process string // the name of a rank's process
	step    int    // at which the job holds
}

// runUndisturbed returns the result of a run without faults, and removes its checkpoint.
func (k *task) runUndisturbed(group string) string {
	write(k.T, path("provisiond.yaml"), fileHead+group)
	write(k.T, path("holds"), "")
	k.allow(taskSteps)
	k.runUntilDone()
	result := k.resultIn(k.awaitEnd())
	require.Len(k, k.starts(), taskRanks, "the undisturbed run has restarted")
	require.NoError(k, os.Remove(path("checkpoint")))
	return result
}

// runIntoFaults runs the task again, and leaves it held at step 55. Each fault comes five steps after a checkpoint.
func (k *task) runIntoFaults() {
	k.allow(0)
	k.runUntilDone("-retry")

	k.advance(15)
	k.survive("a rank is killed", nil, func() { k.signal(k.ranks()[1], k.process, syscall.SIGKILL) })

	k.advance(25)
	lost := k.ranks()[2]
	k.survive("a machine is lost", []machine{lost}, func() {
		k.powerOff(lost)
		require.NoError(k, os.Remove(path("machines", lost.id))) // the provider has taken it without a notice
	})

	k.advance(35)
	k.survive("rank 0 reboots", nil, func() {
		m := k.ranks()[0]
		first := k.firstProcessOf(m)
		k.signalProcess(first, syscall.SIGTERM)
		k.awaitOff(m, first)
		k.switchOn(m)
	})

	k.advance(45)
	ranks, starts := k.ranks(), k.starts()
	k.killService()
	k.advance(50) // the job needs no service
	k.runUntilDone()
	await(k.T, "the service leads", func() error {
		_, err := listUp()
		return err
	})
	require.Equal(k, ranks, k.settle(taskRanks))
	k.advance(55)
	require.Equal(k, starts, k.starts(), "the death of the service has restarted a rank")
	verify.Exactly(k, k.name+": restarts that have counted, after a killed rank, a lost machine and a reboot", k.failures(), 1)
}

// survive causes a fault while the job holds, and waits until the job has got there again from its last checkpoint.
// Exactly the given machines have to be replaced by then.
func (k *task) survive(name string, replaced []machine, fault func()) {
	k.Helper()
	before, rented := k.ranks(), k.rented()
	write(k.T, path("holds"), "") // only a job that has started again adds a line for this step
	fault()
	k.awaitHold(name+", and the job has resumed", fmt.Sprintf("%d %d\n", k.step-k.step%checkpointInterval, k.step))
	after := k.ranks()
	require.ElementsMatch(k, replaced, slices.DeleteFunc(before, func(m machine) bool { return slices.Contains(after, m) }), name)
	require.Equal(k, rented+len(replaced), k.rented(), name)
}

// finishWith lets the job end, judges the run, and returns its output.
func (k *task) finishWith(want string, replaced int) string {
	k.allow(taskSteps)
	output := k.awaitEnd()
	require.Equal(k, want, k.resultIn(output))
	verify.Note(k, k.name+": the result, with and without faults", want)
	verify.Exactly(k, k.name+": machines that were replaced", k.rented()-2*taskRanks, replaced)

	rented, starts := k.rented(), k.starts()
	k.runUntilDone()
	require.Equal(k, want, k.resultIn(k.awaitEnd()))
	require.Equal(k, starts, k.starts())
	verify.Exactly(k, k.name+": machines that the same command rents after the end", k.rented()-rented, 0)
	verify.Exactly(k, k.name+": machines that are left", k.billed(), 0)
	return output
}

// runUntilDone starts the service. Its standard output replaces the file output.log.
func (k *task) runUntilDone(flags ...string) {
	k.Helper()
	command := []string{"sh", "-c", `exec "$@" >"$DIR/output.log"`, "sh", os.Getenv("PROVISIOND"), "run", "-until-done", "-config", path("provisiond.yaml")}
	k.service = start(k.T, "provisiond", append(command, flags...)...)
}

// awaitEnd returns the output of the service, which has to exit with 0 and leave nothing billed.
func (k *task) awaitEnd() string {
	k.Helper()
	awaitSuccess(k.T, "run -until-done", k.service)
	require.Zero(k, k.billed())
	return read(k.T, path("output.log"))
}

var resultLine = regexp.MustCompile(`(?m)^train-0 .*\| result: (.+)$`)

func (k *task) resultIn(output string) string {
	k.Helper()
	found := resultLine.FindAllStringSubmatch(output, -1)
	require.Len(k, found, 1, output)
	return found[0][1]
}

func (k *task) allow(steps int) {
	k.Helper()
	k.step = steps
	write(k.T, path("allowed.new"), strconv.Itoa(steps))
	require.NoError(k, os.Rename(path("allowed.new"), path("allowed")))
}

func (k *task) advance(step int) {
	k.Helper()
	k.allow(step)
	k.awaitHold(fmt.Sprintf("the job holds at step %d", step), fmt.Sprintf(" %d\n", step))
}

// awaitHold waits until the file holds has such an ending.
func (k *task) awaitHold(what, ending string) {
	k.Helper()
	await(k.T, what, func() error {
		require.False(k, hasExitedUnnoticed(k.T, k.service), "the service has ended in mid-run")
		holds := read(k.T, path("holds"))
		return unless(strings.HasSuffix(holds, ending), "its holds are:\n%s", holds)
	})
}

// hasExitedUnnoticed reports whether a program is a zombie, which it is from its exit until the test waits for it.
func hasExitedUnnoticed(t *testing.T, cmd *exec.Cmd) bool {
	return cmd.ProcessState == nil && strings.Contains(read(t, fmt.Sprintf("/proc/%d/stat", cmd.Process.Pid)), ") Z ")
}

// ranks returns the machines of the job in the order of their slots. It needs no service.
func (k *task) ranks() []machine {
	k.Helper()
	ranks, err := running("train-")
	require.NoError(k, err)
	require.Len(k, ranks, taskRanks)
	slices.SortFunc(ranks, func(a, b machine) int { return strings.Compare(a.slot, b.slot) })
	return ranks
}

// failures returns the number of restarts that have counted towards maxRestarts.
func (k *task) failures() int {
	k.Helper()
	var status struct {
		Tasks [1]struct{ Result struct{ Failures int } }
	}
	require.NoError(k, json.Unmarshal([]byte(k.do("status", "-json")), &status))
	return status.Tasks[0].Result.Failures
}
