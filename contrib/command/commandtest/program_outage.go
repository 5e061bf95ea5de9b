// This file checks what a program does if its tool fails or hangs.

package commandtest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/command/internal/program"
)

// brokenTool takes the place of the tool. It records its arguments and fails. While the file
// "hold" exists it hangs, and afterwards it leaves a sign that it was still running. It looks for
// that file first, because the check removes it soon after it has seen the call.
const brokenTool = `#!/bin/sh
dir=${0%/bin/*}
held=
[ ! -e "$dir/hold" ] || held=1
printf '%s\0' "$*" >>"$dir/calls"
if [ -n "$held" ]; then
	while [ -e "$dir/hold" ]; do sleep 0.1; done
	: >"$dir/survived"
fi
echo "commandtest lets this call fail" >&2
exit 1
`

// writeBrokenTool writes brokenTool to a file that can be run at once.
//
// A process that a parallel test starts meanwhile would inherit the open file, and hold it until
// its exec. Linux refuses to run a file that is open for writing, so the check would blame the
// program for never calling its tool. The lock keeps such a process from starting.
func writeBrokenTool(path string) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, []byte(brokenTool), 0o700)
}

// outage is the program with brokenTool.
type outage struct {
	*check
	dir    string
	broken program.Program
}

// checkOutage returns all rules that the program breaks while its tool is broken.
func (c *check) checkOutage(ctx context.Context, dir string) error {
	bin := filepath.Join(dir, "bin")
	if err := os.Mkdir(bin, 0o700); err != nil {
		return err
	}
	if err := writeBrokenTool(filepath.Join(bin, c.Tool)); err != nil {
		return err
	}
	path := os.Getenv("PATH")
	for _, variable := range c.Config.Env {
		if value, ok := strings.CutPrefix(variable, "PATH="); ok {
			path = value
		}
	}
	o := &outage{c, dir, c.program}
	o.broken.Env = slices.Concat(c.Config.Env, []string{"PATH=" + bin + ":" + path})

	c.logf("Running the program with a %s that fails.", c.Tool)
	const mustFail = `fail if the tool fails: begin a bash script with "set -euo pipefail", and turn no error into an empty result`
	var findings []error
	if call(ctx, func(ctx context.Context) error { _, err := o.broken.List(ctx, c.run); return err }) == nil {
		findings = append(findings, o.finding(mustFail, "list succeeds although %s fails, so an outage would read as the loss of all machines", c.Tool))
	}
	if !o.exists("calls") { // a create would reach the cloud
		return o.finding("name the command that the program calls, and let the program find it on the PATH", "list does not run %s", c.Tool)
	}
	if c.Config.Get && call(ctx, func(ctx context.Context) error { _, err := o.broken.Get(ctx, c.run, "1"); return err }) == nil {
		findings = append(findings, o.finding("print [] only if the cloud says that there is no such machine, and fail after any other error",
			"get succeeds although %s fails, so an outage would read as the loss of a machine", c.Tool))
	}
	return errors.Join(append(findings, o.checkFailedCreate(ctx, mustFail), o.checkCutCreate(ctx))...)
}

func (o *outage) file(name string) string { return filepath.Join(o.dir, name) }

func (o *outage) exists(name string) bool {
	_, err := os.Stat(o.file(name))
	return err == nil
}

// fakeUserData stands for user data in the creates that cannot succeed.
const fakeUserData = "#!/bin/sh\n# the-private-host-key\n"

// create runs create. The cleanup looks for the machine of the rental all the same, in
// case the program has another way to the cloud.
func (o *outage) create(ctx context.Context, r *rental, shape provisioning.NodeShape) error {
	_, err := o.broken.Create(ctx, r.key, shape, fakeUserData)
	r.createdAt = time.Now()
	return err
}

func (o *outage) checkFailedCreate(ctx context.Context, mustFail string) error {
	if err := os.WriteFile(o.file("calls"), nil, 0o600); err != nil {
		return err
	}
	text := `$(touch "` + o.file("evaluated") + `")`
	shape := o.Group.Shape
	shape.Image, shape.InstanceType, shape.Region, shape.Zone = text, text, text, text
	ctx, cancel := context.WithTimeout(ctx, provisioning.DefaultOperationTimeout)
	defer cancel()

	var findings []error
	switch err := o.create(ctx, o.newRental(), shape); provisioning.CreateLease.Classify(err) {
	case provisioning.ClassNone:
		findings = append(findings, o.finding(mustFail, "create succeeds although %s fails", o.Tool))
	case provisioning.ClassRejected, provisioning.ClassNotStarted:
		findings = append(findings, o.finding("exit with 110 to 114 only if the message of the cloud proves that no machine exists, and with 1 otherwise",
			"create promises that no machine exists after an unknown error of %s: %w", o.Tool, err))
	}
	if o.exists("evaluated") {
		findings = append(findings, o.finding(`pass each value as an argument, such as "$MACHINE_IMAGE", and never to eval or sh -c`,
			"create runs a value of the shape as shell text"))
	}

	// These two are no findings. The repeated call may only read, and some tools take user
	// data only as an argument.
	recorded, err := os.ReadFile(o.file("calls"))
	calls := strings.Split(strings.TrimSuffix(string(recorded), "\x00"), "\x00")
	if len(slices.Compact(slices.Sorted(slices.Values(calls)))) < len(calls) {
		o.logf("Warning: create repeats a call of %s that has failed. If that call rents the machine, remove the retry: it can rent a second one.", o.Tool)
	}
	if strings.Contains(string(recorded), strings.TrimSpace(fakeUserData)) {
		o.logf("Warning: create passes the user data to %s as an argument, where all users of this computer can read the host key. Pass stdin or a file.", o.Tool)
	}
	return errors.Join(append(findings, err)...)
}

// checkCutCreate ends a create while its tool hangs, in the same way as the death of the
// service does.
func (o *outage) checkCutCreate(ctx context.Context) error {
	if err := errors.Join(os.Remove(o.file("calls")), os.WriteFile(o.file("hold"), nil, 0o600)); err != nil {
		return err
	}
	r := o.newRental()
	running, cut := context.WithCancel(ctx)
	defer cut()
	ended := make(chan error, 1)
	go func() { ended <- o.create(running, r, o.Group.Shape) }()
	_, err := o.await(ctx, provisioning.DefaultOperationTimeout, "until create runs "+o.Tool, func() (bool, error) { return o.exists("calls") || len(ended) > 0, nil })
	cut()
	outcome := <-ended
	if err := errors.Join(err, os.Remove(o.file("hold"))); err != nil {
		return err
	}
	if !o.exists("calls") {
		return o.finding("name the command that the program calls, and let the program find it on the PATH", "create does not run %s; its error is %v", o.Tool, outcome)
	}
	survived, err := o.await(ctx, time.Second, "to see whether "+o.Tool+" outlives the create", func() (bool, error) { return o.exists("survived"), nil })
	if survived {
		return o.finding(`keep the tool in the process group of the program: use "timeout --foreground", and neither setsid nor "set -m"`,
			"%s outlives a create that is killed, so it could rent a machine that nobody looks for", o.Tool)
	}
	return err
}
