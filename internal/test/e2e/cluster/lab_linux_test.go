//go:build proof

// This file runs provisiond as a user does, and finds and harms the machines of testdata/bin/rent.

package cluster

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// fileHead is the part of provisiond's file before the groups.
const fileHead = `version: 3
run: lab
home: {url: "https://10.77.0.1:8443", interval: 3s}
providers: {cloud: {command: {program: [rent], shell: true, reads: [image]}}}
groups:
`

const passwordFile = "provisiond.state/page-password"

// lab is a test with a service and its machines.
type lab struct {
	*testing.T
	service *exec.Cmd
	client  *client // of the present trial
}

// begin starts the service with these groups, and returns the machines once so many are up.
func (l *lab) begin(groups string, machines int) []machine {
	l.Helper()
	write(l.T, path("provisiond.yaml"), fileHead+groups)
	l.startService()
	return l.settle(machines)
}

// exampleGroup returns the group that precedes the group "app" in an example of provisiond init. The first call also
// copies its directory, and applies the edits to start.sh.
func (l *lab) exampleGroup(example string, edits ...string) string {
	l.Helper()
	if len(glob(l.T, path(example, "start.sh"))) == 0 {
		require.NoError(l, os.CopyFS(path(example), os.DirFS(root+"/cmd/provisiond/examples/"+example)))
		l.editFile(example+"/start.sh", edits...)
	}
	_, groups, _ := strings.Cut(read(l.T, root+"/cmd/provisiond/examples/"+example+".yaml"), "\ngroups:\n")
	group, _, found := strings.Cut(groups, "  app:\n")
	require.True(l, found, "the example has other groups")
	return replace(l.T, group, "    command: ", "    command: counted ")
}

// change applies a file with other groups.
func (l *lab) change(groups string) {
	l.Helper()
	write(l.T, path("provisiond.yaml"), fileHead+groups)
	l.do("reload")
}

// do runs a command of provisiond that has to succeed.
func (l *lab) do(args ...string) string {
	l.Helper()
	out, err := l.try(args...)
	require.NoError(l, err, "provisiond %q: %s", args, out)
	return out
}

// try runs a command of provisiond, and returns all its output.
func (l *lab) try(args ...string) (string, error) {
	out, err := exec.Command(os.Getenv("PROVISIOND"), slices.Concat(args, []string{"-config", path("provisiond.yaml")})...).CombinedOutput()
	return string(out), err
}

func (l *lab) startService() {
	l.Helper()
	l.service = start(l.T, "provisiond", os.Getenv("PROVISIOND"), "run", "-config", path("provisiond.yaml"))
	await(l.T, "the service leads", func() error {
		_, err := listUp()
		return err
	})
}

func (l *lab) killService() {
	l.Helper()
	require.NoError(l, l.service.Process.Kill())
	require.EqualError(l, l.service.Wait(), "signal: killed", "the service had ended before")
}

// killAndReload kills, starts and reloads the service three times. The pauses let each machine report to
// each process, before and after its reload.
func (l *lab) killAndReload() {
	for range 3 {
		l.killService()
		l.startService()
		time.Sleep(8 * time.Second)
		l.do("reload")
		time.Sleep(8 * time.Second)
	}
}

func (l *lab) drain(machines ...machine) {
	l.Helper()
	for _, m := range machines {
		l.do("drain", m.slot)
	}
}

// settle waits until the run has converged with so many machines, all of them are up, and the given ones are gone.
// It returns those that were up. A later list may lack one, whose check is late on a busy computer.
func (l *lab) settle(count int, gone ...machine) (up []machine) {
	l.Helper()
	await(l.T, fmt.Sprintf("%d machines are up, without %v", count, gone), func() error {
		billed := len(glob(l.T, path("machines/*")))
		if billed != count || slices.ContainsFunc(gone, machine.isBilled) {
			return fmt.Errorf("%d are billed", billed)
		}
		if up = l.up(); len(up) != count {
			return fmt.Errorf("these are up: %v", up)
		}
		var page struct{ Status struct{ Converged bool } }
		require.NoError(l, getFromService("status.json", &page))
		return unless(page.Status.Converged, "the run has not converged")
	})
	return up
}

// up returns the machines that the service lists as up, in the order of their groups and slots.
func (l *lab) up() []machine {
	l.Helper()
	up, err := listUp()
	require.NoError(l, err)
	return up
}

// wasSuspected returns an error for await, unless the service has suspected the machine's slot. That comes later than
// its absence from the list, for which one failed check is enough.
func (l *lab) wasSuspected(m machine) error {
	l.Helper()
	return unless(strings.Contains(read(l.T, path("provisiond.log")), "Suspected node="+m.slot+" "), "it is not suspected")
}

func listUp() (up []machine, err error) {
	var entries []struct {
		Targets [1]string
		Labels  struct{ Slot string }
	}
	err = getFromService("members.json", &entries)
	for _, e := range entries {
		up = append(up, machine{slot: e.Labels.Slot, id: strings.TrimPrefix(e.Targets[0], network)})
	}
	return up, err
}

func getFromService(name string, answer any) error {
	password, err := os.ReadFile(path(passwordFile))
	if err != nil {
		return err
	}
	request, err := http.NewRequest(http.MethodGet, "http://127.0.0.1:8480/"+name, nil)
	if err != nil {
		return err
	}
	request.SetBasicAuth("test", strings.TrimSpace(string(password)))
	return send(request, answer)
}

// send decodes the JSON in a successful answer.
func send(request *http.Request, answer any) error {
	response, err := (&http.Client{Timeout: time.Minute}).Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode != http.StatusOK:
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return json.Unmarshal(body, answer)
}

// network is what the address of a machine has before its ID.
const network = "10.77.1."

type machine struct{ slot, id string }

func (m machine) host() string { return network + m.id }

func (m machine) isBilled() bool {
	_, err := os.Lstat(path("machines", m.id))
	return err == nil
}

// starts returns a machine for each start of a command so far. It needs no service.
func starts() ([]machine, error) { return machinesIn("starts") }

// machinesIn reads a file that testdata/bin/counted writes.
func machinesIn(file string) (machines []machine, err error) {
	text, err := os.ReadFile(path(file))
	for line := range strings.Lines(string(text)) {
		slot, id, _ := strings.Cut(strings.TrimSpace(line), " ")
		machines = append(machines, machine{slot, id})
	}
	return machines, err
}

// running returns the billed machines that have started their command, and whose slot begins with the prefix.
func running(prefix string) (machines []machine, err error) {
	started, err := starts()
	for _, m := range started {
		if strings.HasPrefix(m.slot, prefix) && m.isBilled() && !slices.Contains(machines, m) {
			machines = append(machines, m)
		}
	}
	return machines, err
}

func (l *lab) starts() []machine {
	l.Helper()
	started, err := starts()
	require.NoError(l, err)
	return started
}

// rented returns the number of machines that there have ever been.
func (l *lab) rented() int { return len(glob(l.T, path("disk-*/pid"))) }

// pidOf returns the ID of the process with which a machine ends.
func (l *lab) pidOf(m machine) string { return strings.TrimSpace(read(l.T, path("disk-"+m.id, "pid"))) }

// processOf returns the ID of the oldest process of a machine with this name.
func (l *lab) processOf(m machine, name string) string {
	l.Helper()
	return run(l.T, "pgrep", "--ns", l.pidOf(m), "--nslist", "net", "--oldest", "--exact", name)
}

func (l *lab) signal(m machine, name string, signal syscall.Signal) {
	l.Helper()
	l.signalProcess(l.processOf(m, name), signal)
}

func (l *lab) signalProcess(id string, signal syscall.Signal) {
	l.Helper()
	pid, err := strconv.Atoi(id)
	require.NoError(l, err)
	require.NoError(l, syscall.Kill(pid, signal))
}

// awaitRestart waits until each of the machines has started its command for the second time.
func (l *lab) awaitRestart(machines ...machine) {
	l.Helper()
	await(l.T, fmt.Sprintf("%v have started again", machines), func() error {
		again := restartsAmong(l.starts(), 0)
		for _, m := range machines {
			if !slices.Contains(again, m) {
				return fmt.Errorf("only these have: %v", again)
			}
		}
		return nil
	})
}

// restartsAmong returns the starts from an index on that are not the first of their machine.
func restartsAmong(starts []machine, from int) (restarts []machine) {
	for i := from; i < len(starts); i++ {
		if slices.Contains(starts[:i], starts[i]) {
			restarts = append(restarts, starts[i])
		}
	}
	return restarts
}
