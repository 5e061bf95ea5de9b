// This file runs Slurm's commands.

package slurm

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"
)

func run(ctx context.Context, command string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, command, args...)
	cmd.Stderr = &stderr
	// The command may be a script, whose children keep its output open. The delay also applies after a normal
	// exit, so it has to allow for a busy computer.
	cmd.WaitDelay = 3 * time.Second
	// A variable such as SQUEUE_USERS would hide jobs.
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "SQUEUE_") })
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("slurm: %s: %w: %s", command, cmp.Or(ctx.Err(), err), bytes.TrimSpace(append(stderr.Bytes(), out...)))
	}
	return string(out), nil
}

// update changes any number of nodes with one call.
func update(ctx context.Context, names []string, settings ...string) error {
	if len(names) == 0 {
		return nil
	}
	_, err := run(ctx, "scontrol", append([]string{"update", "nodename=" + strings.Join(names, ",")}, settings...)...)
	if says(err, "Invalid user id") {
		return fmt.Errorf("%w; run the service as root or as the SlurmUser of slurm.conf", err)
	}
	return err
}

// says looks at the text of an error, because scontrol exits with 1 after all of them.
func says(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }

func isUnknownNode(err error) bool { return says(err, "Invalid node name") }

func unlessUnknown(err error) error {
	if isUnknownNode(err) {
		return nil
	}
	return err
}
