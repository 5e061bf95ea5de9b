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

// outputDelay is how long the output may stay open after a command has ended. The command may be a script, whose
// children have its output too.
const outputDelay = 3 * time.Second

func run(ctx context.Context, command string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, command, args...)
	// A variable such as SQUEUE_USERS would hide jobs.
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "SQUEUE_") })
	var stdout, stderr bytes.Buffer
	if err := capture(cmd, &stdout, &stderr); err != nil {
		return "", fmt.Errorf("slurm: %s: %w: %s", command, cmp.Or(ctx.Err(), err), strings.TrimSpace(stderr.String()+stdout.String()))
	}
	return stdout.String(), nil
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
