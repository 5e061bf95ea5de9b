//go:build !unix

// This file reads the output of a command on systems whose pipes have no deadlines.

package slurm

import (
	"io"
	"os/exec"
)

func capture(cmd *exec.Cmd, stdout, stderr io.Writer) error {
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = stdout, stderr, outputDelay
	return cmd.Run()
}
