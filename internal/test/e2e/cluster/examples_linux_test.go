//go:build proof

// This file runs the examples of provisiond init whose workers follow a queue and need a head. A job appends its
// machine to began/NAME, works until finish/NAME exists, and then appends its machine to ended/NAME.

package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// debianPython finds Debian's packages, which another Python in the PATH would not.
const debianPython = "/usr/bin/python3"

// homeAndProviders matches the part of an example that says where its machines are.
var homeAndProviders = regexp.MustCompile(`(?m)^home: .*\nproviders:\n(  .*\n)+`)

// writeExample lets init write its files, and puts their machines on testdata/bin/rent. It then applies the edits.
func (l *lab) writeExample(name string, edits ...string) {
	l.Helper()
	for _, dir := range []string{"began", "finish", "ended"} {
		require.NoError(l, os.Mkdir(path(dir), 0o755))
	}
	write(l.T, path("jobs.py"), read(l.T, "testdata/jobs.py"))
	l.do("init", name)
	l.edit(homeAndProviders.FindString(read(l.T, path("provisiond.yaml"))), `home: {url: "https://10.77.0.1:8443", interval: 3s}
providers: {cloud: {command: {program: [rent], shell: true, reads: [image, instanceType]}}}
`)
	l.edit(edits...)
}

// edit changes the file of the service. Its arguments are pairs of an old and a new text.
func (l *lab) edit(edits ...string) {
	l.Helper()
	l.editFile("provisiond.yaml", edits...)
}

func (l *lab) editFile(name string, edits ...string) {
	l.Helper()
	text := read(l.T, path(name))
	for pair := range slices.Chunk(edits, 2) {
		require.NotEmpty(l, pair[0])
		text = replace(l.T, text, pair[0], pair[1])
	}
	write(l.T, path(name), text)
}

// intercept lets testdata/bin/counted note each start of a program, and adds arguments to it.
// It also makes [lab.keepDown] work for that program.
func (l *lab) intercept(program string, arguments ...string) {
	l.Helper()
	actual, err := exec.LookPath(program)
	require.NoError(l, err)
	script := fmt.Sprintf("#!/bin/sh\nwhile [ -e %s ]; do sleep 0.2; done\nexec counted %s \"$@\" %s\n", path("down-"+program), actual, strings.Join(arguments, " "))
	require.NoError(l, os.WriteFile(path("bin", program), []byte(script), 0o755))
}

// keepDown delays each start of a program until outage has returned.
func (l *lab) keepDown(program string, outage func()) {
	l.Helper()
	write(l.T, path("down-"+program), "")
	outage()
	require.NoError(l, os.Remove(path("down-"+program)))
}

// awaitHead waits until the first slot of a group is up, on another machine than the old ones.
func (l *lab) awaitHead(group string, old ...machine) (head machine) {
	l.Helper()
	await(l.T, fmt.Sprintf("%s-0 is up, without %v", group, old), func() error {
		up := l.up()
		i := slices.IndexFunc(up, func(m machine) bool { return m.slot == group+"-0" && !slices.Contains(old, m) })
		if i < 0 {
			return fmt.Errorf("these are up: %v", up)
		}
		head = up[i]
		return nil
	})
	require.False(l, slices.ContainsFunc(old, machine.isBilled), "there are two heads")
	return head
}

func (l *lab) billed() int { return len(glob(l.T, path("machines/*"))) }

func (l *lab) awaitGone(machines ...machine) {
	l.Helper()
	await(l.T, fmt.Sprintf("%v are gone", machines), func() error {
		return unless(!slices.ContainsFunc(machines, machine.isBilled), "one is billed")
	})
}

// awaitExit waits until a machine has no process of this name.
func (l *lab) awaitExit(m machine, name string) {
	l.Helper()
	await(l.T, fmt.Sprintf("%s has exited on %v", name, m), func() error {
		err := exec.Command("pgrep", "--ns", l.pidOf(m), "--nslist", "net", "--exact", name).Run()
		exit, hasRun := errors.AsType[*exec.ExitError](err)
		return unless(hasRun && exit.ExitCode() == 1, "pgrep ends with: %v", err)
	})
}

// logOf returns what the command of a machine has printed, even if the machine is gone.
func (l *lab) logOf(m machine) string {
	l.Helper()
	logs := glob(l.T, path("disk-"+m.id, "phonehome-*", "log"))
	require.Len(l, logs, 1)
	return read(l.T, logs[0])
}

func (l *lab) awaitLog(m machine, part string) {
	l.Helper()
	await(l.T, fmt.Sprintf("%v has logged %q", m, part), func() error {
		return unless(strings.Contains(l.logOf(m), part), "it has not")
	})
}

// records returns the machines on which a job has recorded "began" or "ended".
func (l *lab) records(event, job string) []machine {
	l.Helper()
	machines, err := machinesIn(event + "/" + job)
	if !errors.Is(err, fs.ErrNotExist) {
		require.NoError(l, err)
	}
	return machines
}

// awaitBegun waits until a job has begun so many times, and returns the machine of the last time.
func (l *lab) awaitBegun(job string, times int) machine {
	l.Helper()
	await(l.T, "the job "+job+" has begun", func() error {
		began := l.records("began", job)
		return unless(len(began) >= times, "it has only on %v", began)
	})
	return l.records("began", job)[times-1]
}

// finish lets a running job end, and waits for that.
func (l *lab) finish(job string) {
	l.Helper()
	require.Empty(l, l.records("ended", job))
	began := l.records("began", job)
	require.True(l, began[len(began)-1].isBilled(), "the machine of the job %s is gone", job)
	write(l.T, path("finish", job), "")
	await(l.T, "the job "+job+" has ended", func() error { return unless(len(l.records("ended", job)) > 0, "it has not") })
}

// judgeJobs checks that each job has ended once, and that only so many were begun a second time.
func (l *lab) judgeJobs(system string, repeated int, jobs ...string) {
	l.Helper()
	var endedOnce, starts int
	for _, job := range jobs {
		starts += len(l.records("began", job))
		if len(l.records("ended", job)) == 1 {
			endedOnce++
		}
	}
	verify.Exactly(l, system+": jobs that ran to their end once", endedOnce, len(jobs))
	verify.Exactly(l, system+": jobs that began again", starts-len(jobs), repeated)
}

// tearDown gives that command, and calls meanwhile before it waits for the end of the command and the service.
func (l *lab) tearDown(system string, meanwhile func()) {
	l.Helper()
	teardown := start(l.T, "teardown", os.Getenv("PROVISIOND"), "teardown", "-yes", "-config", path("provisiond.yaml"))
	meanwhile()
	awaitSuccess(l.T, "the teardown", teardown)
	awaitSuccess(l.T, "the service", l.service)
	verify.Note(l, system+": machines that were rented", l.rented())
	verify.Exactly(l, system+": machines that are left", l.billed(), 0)
}

// awaitSuccess waits for a program, which has to exit with 0.
func awaitSuccess(t *testing.T, name string, cmd *exec.Cmd) {
	t.Helper()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	await(t, name+" has ended", func() error { return unless(len(ended) > 0, "it runs") })
	require.NoError(t, <-ended, name)
}

// awaitTeardownWaits waits until the status shows that a machine has begun to leave.
func (l *lab) awaitTeardownWaits() {
	l.Helper()
	await(l.T, "the teardown has begun", slowly(func() error { return l.statusHas("being deleted") }))
}

// slowly is for a check of await that starts a large program. It waits after each failure.
func slowly(check func() error) func() error {
	return func() error {
		err := check()
		if err != nil {
			time.Sleep(3 * time.Second)
		}
		return err
	}
}
