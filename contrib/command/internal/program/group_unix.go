//go:build unix

// This file ends the processes of a call.

package program

import (
	"io"
	"os/exec"
	"syscall"
)

// Supported reports whether programs can run on this system.
const Supported = true

// guardScript waits until its stdin is closed, which the kernel does when our process dies,
// and then kills its process group. It ignores the signals of a script that cleans up with
// "kill 0", and prints a line once it does.
const guardScript = "trap '' HUP INT TERM; echo; read -r _; kill -KILL 0"

// group is the process group of one call. Its leader is a guard, without which this happens:
//
//  1. The service starts a create, and is killed.
//  2. The next service finds no machine, waits for the settle time, and gives the attempt up.
//  3. The create, which still runs, rents a machine.
//
// The guard is our own child, so it leaves no zombie if the service is process 1. The ID of
// the group cannot be reused before close has waited for it.
type group struct {
	guard *exec.Cmd
	held  io.Closer // the guard's stdin
}

func newGroup() (*group, error) {
	guard := exec.Command("/bin/sh", "-c", guardScript)
	guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	held, err := guard.StdinPipe()
	if err != nil {
		return nil, err
	}
	ready, err := guard.StdoutPipe()
	if err != nil {
		held.Close()
		return nil, err
	}
	if err := guard.Start(); err != nil {
		return nil, err
	}
	g := &group{guard, held}
	if _, err := ready.Read(make([]byte, 1)); err != nil {
		g.close()
		return nil, err
	}
	return g, nil
}

// start starts a command in the group.
func (g *group) start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: g.guard.Process.Pid}
	return cmd.Start()
}

func (g *group) kill() error { return syscall.Kill(-g.guard.Process.Pid, syscall.SIGKILL) }

// close kills what is left of the group. Its calls fail only to say that the guard has ended.
func (g *group) close() {
	g.kill()
	g.held.Close()
	g.guard.Wait()
}
