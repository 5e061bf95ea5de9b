//go:build !unix

// This file lets a service that imports the provider build on systems without process groups.

package program

import (
	"errors"
	"os/exec"
)

// Supported reports whether programs can run on this system.
const Supported = false

type group struct{}

func newGroup() (*group, error)      { return nil, errors.ErrUnsupported }
func (*group) start(*exec.Cmd) error { return errors.ErrUnsupported }
func (*group) kill() error           { return errors.ErrUnsupported }
func (*group) close()                {}

func readNow(uintptr, []byte) (int, error) { return 0, errors.ErrUnsupported }
