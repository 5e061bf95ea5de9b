//go:build proof

// This file switches machines off and on, and has the trials that any quorum has to survive with its disks.

package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"
)

// longerThanTolerance exceeds the least tolerance that a group can have, which is three minutes.
const longerThanTolerance = 4 * time.Minute

// measurePowerCut cuts the power of the members and of the service. The service comes back first, and finds the
// members off. They stay so for a further time, which should exceed the tolerance of their group.
func (l *lab) measurePowerCut(db database, members []machine, further time.Duration) {
	l.Helper()
	l.measureReturn(db, members, "a power cut", func() {
		l.killService()
		l.powerOff(members...)
		l.requireRefused(members...)
		l.startService()
		l.awaitSeenOff(members)
		time.Sleep(further)
		l.requireLostMajority(members)
		l.switchOn(members...)
	})
}

// measureReturnWithoutService is a power cut after which the members have to serve before the service is back.
func (l *lab) measureReturnWithoutService(db database, members []machine) {
	l.Helper()
	l.measureReturn(db, members, "a power cut, and the service stays down", func() {
		l.killService()
		l.powerOff(members...)
		l.requireRefused(members...)
		l.switchOn(members...)
		l.awaitAcknowledged(members...)
		l.startService()
	})
}

// measureReboots reboots one member after the other, the last one while the service is down.
func (l *lab) measureReboots(db database, members []machine) {
	l.Helper()
	l.measureReturn(db, members, "a reboot of each", func() {
		last := len(members) - 1
		for _, m := range members[:last] {
			l.reboot(m, members)
			l.settle(len(members))
		}
		l.killService()
		l.reboot(members[last], members)
		l.startService()
	})
}

// measureReturn runs a trial in which each member boots once. Afterwards the same machines have to serve, with
// new processes, and none may have been told to found the cluster again.
func (l *lab) measureReturn(db database, members []machine, name string, act func()) {
	l.Helper()
	l.measure(db, trial{name: db.name + ", " + name, restarted: members, act: func() {
		servers := map[machine]string{}
		for _, m := range members {
			servers[m] = l.processOf(m, db.server)
		}
		act()
		l.awaitAcknowledged(members...)
		l.settle(len(members))
		for _, m := range members {
			require.NotEqual(l, servers[m], l.processOf(m, db.server), "%s has its old process", m.slot)
		}
	}})
	require.Equal(l, members, l.settle(len(members)))
	l.requireFounders(members...)
}

// requireFounders checks that these machines have started as founders once each, and no other has.
func (l *lab) requireFounders(machines ...machine) {
	l.Helper()
	founders, err := machinesIn("foundings")
	require.NoError(l, err)
	require.ElementsMatch(l, machines, founders, "the starts with SWACTOR_FOUNDING=1")
}

// reboot shuts a member down in order, and switches it on again. The others have to serve meanwhile.
func (l *lab) reboot(m machine, members []machine) {
	l.Helper()
	first := l.firstProcessOf(m)
	l.signalProcess(first, syscall.SIGTERM)
	l.awaitOff(m, first)
	l.requireRefused(m)
	l.awaitAcknowledged(slices.DeleteFunc(slices.Clone(members), func(other machine) bool { return other == m })...)
	l.switchOn(m)
	l.awaitAcknowledged(m)
}

// powerOff kills all processes of the machines. It takes their links down first, because a machine without
// power does not close its connections.
func (l *lab) powerOff(machines ...machine) {
	l.Helper()
	var firsts []string
	var links strings.Builder
	for _, m := range machines {
		firsts = append(firsts, l.firstProcessOf(m))
		links.WriteString("link set link" + m.id + " down\n")
	}
	write(l.T, path("links"), links.String())
	run(l.T, "ip", "-batch", path("links"))
	for _, first := range firsts {
		l.signalProcess(first, syscall.SIGKILL)
	}
	for i, m := range machines {
		l.awaitOff(m, firsts[i])
	}
}

// firstProcessOf returns the ID of the machine's init, which ends only after all its other processes.
func (l *lab) firstProcessOf(m machine) string {
	l.Helper()
	return run(l.T, "pgrep", "--parent", l.pidOf(m))
}

func (l *lab) awaitOff(m machine, firstProcess string) {
	l.Helper()
	await(l.T, m.slot+" is off", func() error { return errors.Join(hasEnded(firstProcess), hasEnded(l.pidOf(m))) })
}

func hasEnded(process string) error {
	_, err := os.Stat("/proc/" + process)
	return unless(errors.Is(err, os.ErrNotExist), "process %s runs", process)
}

func (l *lab) switchOn(machines ...machine) {
	l.Helper()
	for _, m := range machines {
		require.True(l, m.isBilled(), "%s has been destroyed", m.slot)
		// The link of the last boot lasts as long as its unclosed connections do, so it may be there or not.
		await(l.T, m.slot+" has no link", func() error {
			out, err := exec.Command("ip", "link", "delete", "link"+m.id).CombinedOutput()
			return unless(err == nil || strings.Contains(string(out), "Cannot find device"), "%v: %s", err, out)
		})
		run(l.T, "rent", "start", m.id)
	}
}

// awaitSeenOff waits until the service suspects each member, and two lists of the provider have had it as off.
// A service that has just started does not believe the first, because no machine has had time to report.
func (l *lab) awaitSeenOff(members []machine) {
	l.Helper()
	for _, m := range members {
		await(l.T, "the service has seen "+m.slot+" off", func() error {
			require.True(l, m.isBilled(), "%s has been destroyed", m.slot)
			if lists := strings.Count(read(l.T, path("listed-off")), "<"+m.id+">"); lists < 2 {
				return fmt.Errorf("%d lists have said so", lists)
			}
			return l.wasSuspected(m)
		})
	}
}

// statusHas returns an error for await, unless one line of provisiond status has all the parts.
func (l *lab) statusHas(parts ...string) error {
	l.Helper()
	status := l.do("status")
	for line := range strings.Lines(status) {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			return nil
		}
	}
	return errors.New("the status is:\n" + status)
}

// requireLostMajority checks what a person reads while all members are off.
func (l *lab) requireLostMajority(members []machine) {
	l.Helper()
	status, err := l.try("status", "-check")
	l.Log("the status is:\n" + status)
	require.EqualError(l, err, "exit status 1")
	_, concerns, _ := strings.Cut(status, "\n") // the first line has the name of the run and the bill
	first, _, _ := strings.Cut(concerns, "\n")
	require.Regexp(l, `^! .*majority`, first)
	for _, m := range members {
		require.Contains(l, first, m.slot)
	}
	require.NotContains(l, status, "before it is replaced")
	require.Empty(l, l.up())
}
