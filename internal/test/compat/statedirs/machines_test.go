//go:build linux

// This file switches the machines of a lab, and says what has run on them.

package statedirs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// run is the name in each recorded file.
const run provisioning.RunID = "lab"

// machine is a directory of the provider local, or of the mock of EC2.
type machine struct {
	dir string
	key provisioning.ExternalKey
}

func (m machine) slot() string { return string(m.key.Node) }

// isOn reports whether the machine was last switched on.
func (m machine) isOn() bool {
	_, err := os.Stat(m.dir + "/boot")
	return err == nil
}

func groupOf(slot string) string { return slot[:strings.LastIndex(slot, "-")] }

func (l *lab) machines() (found []machine) {
	dirs, _ := filepath.Glob(l.state + "/machines/*/*") // the pattern is valid
	for _, dir := range dirs {
		if key, ok := run.ParseLabel(filepath.Base(dir)); ok {
			found = append(found, machine{dir, key})
		}
	}
	return found
}

func (l *lab) machinesIn(slots ...string) []machine {
	return slices.DeleteFunc(l.machines(), func(m machine) bool { return !slices.Contains(slots, m.slot()) })
}

// machineIn returns the only machine of a slot.
func (l *lab) machineIn(slot string) machine {
	l.t.Helper()
	found := l.machinesIn(slot)
	l.assert(len(found) == 1, "%s has one machine: %v", slot, found)
	return found[0]
}

// provider returns that of the machines in a directory. A new one runs the script.
func (l *lab) provider(dir, script string, env ...string) (*localmachine.Provider, error) {
	return localmachine.New(localmachine.Config{Dir: dir, Env: append(env, l.path()), Script: func(provisioning.CreateLeaseRequest) string { return script }})
}

func (l *lab) providerOf(m machine) *localmachine.Provider {
	provider, err := l.provider(filepath.Dir(m.dir), "")
	must(l.t, err)
	return provider
}

// switchOff cuts the power of machines.
func (l *lab) switchOff(machines ...machine) {
	l.t.Helper()
	l.await("the machines are off", func() bool {
		machines = slices.DeleteFunc(slices.Clone(machines), func(m machine) bool {
			err := l.providerOf(m).SwitchOff(context.Background(), provisioning.FollowRequest{Key: m.key}) // also after the end of the test
			isEnding := errors.Is(err, provisioning.ErrStillWorking)
			if !isEnding && !errors.Is(err, provisioning.ErrLeaseLost) { // the mock of EC2 may still have been destroying it
				must(l.t, err)
			}
			return !isEnding
		})
		return len(machines) == 0
	})
}

// switchOn boots the machines of some slots from their disks.
func (l *lab) switchOn(slots ...string) {
	l.t.Helper()
	for _, slot := range slots {
		m := l.machineIn(slot)
		must(l.t, l.providerOf(m).SwitchOn(l.t.Context(), provisioning.FollowRequest{Key: m.key}))
	}
}

// awaitArmed waits until a machine has a program to run at its next boot.
func (l *lab) awaitArmed(slot string) {
	l.t.Helper()
	l.await(slot+" is armed", func() bool {
		programs, err := filepath.Glob(l.machineIn(slot).dir + "/per-boot/[^.]*")
		must(l.t, err)
		return slices.ContainsFunc(programs, func(program string) bool {
			info, err := os.Stat(program)
			return err == nil && info.Mode()&0o100 != 0
		})
	})
}

// crash kills the command in a slot.
func (l *lab) crash(slot string) {
	pid, err := strconv.Atoi(strings.TrimSpace(l.read("pids/" + slot)))
	must(l.t, err)
	must(l.t, syscall.Kill(pid, syscall.SIGKILL))
}

// end lets the shares of a task exit.
func (l *lab) end(status int, slots ...string) {
	for _, slot := range slots {
		l.write("finish/"+slot, fmt.Sprintln(status))
	}
}

// history returns a line for each start of a command, a setup or a hand-over in a slot.
func (l *lab) history(slot string) []string {
	lines := strings.Split(l.read("starts/"+slot), "\n")
	return lines[:len(lines)-1]
}

// awaitStart waits for the nth line in the history of a slot, and expects some words in it.
func (l *lab) awaitStart(slot string, n int, want ...string) {
	l.t.Helper()
	l.await(fmt.Sprintf("%s has had %d starts", slot, n), func() bool { return len(l.history(slot)) >= n })
	got := l.history(slot)[n-1]
	for _, word := range want {
		l.assert(slices.Contains(strings.Fields(got), word), "start %d of %s has %s: %s", n, slot, word, got)
	}
}

// awaitHistory expects the whole history of a slot, each line by its first word.
func (l *lab) awaitHistory(slot string, want ...string) {
	l.t.Helper()
	l.awaitStart(slot, len(want))
	var got []string
	for _, line := range l.history(slot) {
		got = append(got, strings.Fields(line)[0])
	}
	l.assert(slices.Equal(got, want), "%s has run %q: %q", slot, want, got)
}

// awaitGone waits until the machine of a slot is given back, and expects that the slot has had so many starts.
func (l *lab) awaitGone(slot string, starts int) {
	l.t.Helper()
	l.await("the machine of "+slot+" is given back", func() bool {
		got := l.history(slot)
		l.assert(len(got) <= starts, "%s has at most %d starts: %q", slot, starts, got)
		return len(got) == starts && len(l.machinesIn(slot)) == 0 && l.status().slot(slot).Machine.ID == ""
	})
}

// occupant has the machines of a slot, and its starts.
type occupant struct {
	machines string
	starts   int
}

// occupants also has the slots whose machines have come and gone.
func (l *lab) occupants() map[string]occupant {
	found := map[string]occupant{}
	histories, err := os.ReadDir(l.dir + "/starts")
	must(l.t, err)
	for _, entry := range histories {
		found[entry.Name()] = occupant{starts: len(l.history(entry.Name()))}
	}
	for _, m := range l.machines() {
		o := found[m.slot()]
		o.machines += fmt.Sprint("#", m.key.Attempt)
		found[m.slot()] = o
	}
	return found
}

// freeze forbids any slot to get or lose a machine, or to start anything, from now on.
func (l *lab) freeze() { l.steady, l.free, l.restarting = l.occupants(), nil, nil }

// allow lifts that for some slots, or for whole groups.
func (l *lab) allow(names ...string) { l.free = append(l.free, names...) }

func (l *lab) isFree(slot string) bool {
	return slices.Contains(l.free, slot) || slices.Contains(l.free, groupOf(slot))
}

// allowRestart lets some slots start once more, on the same machines.
func (l *lab) allowRestart(slots ...string) { l.restarting = append(l.restarting, slots...) }

func (l *lab) expectSteady() {
	l.t.Helper()
	if l.steady == nil {
		return
	}
	now := l.occupants()
	for _, slot := range slices.Concat(slices.Sorted(maps.Keys(now)), slices.Sorted(maps.Keys(l.steady))) {
		is, was := now[slot], l.steady[slot]
		hasRestarted := is == occupant{was.machines, was.starts + 1} && slices.Contains(l.restarting, slot)
		if is != was && !hasRestarted && !l.isFree(slot) {
			l.t.Fatalf("%s is disturbed: it had the machines %q and %d starts, and has %q and %d", slot, was.machines, was.starts, is.machines, is.starts)
		}
	}
}

// rebootDatabase cuts the power of a machine, and expects that its database comes back with its data. A local machine takes its
// address from its directory, which is not that of the recording, so it comes back under another one.
func (l *lab) rebootDatabase(slot string, want ...string) {
	l.t.Helper()
	l.awaitArmed(slot)
	l.allowRestart(slot)
	l.switchOff(l.machineIn(slot))
	l.switchOn(slot)
	l.awaitStart(slot, 2, append(want, "founding=0", "data=rows")...)
}
