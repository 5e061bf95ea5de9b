//go:build proof

// This file reboots the machines of a cluster, and cuts their power. Their disks survive both.

package judge

import (
	"slices"
	"strconv"
	"time"

	"github.com/swactor/provisioning"
)

// boots is what decides the next boot of a machine; see phonehome/reboot.go.
type boots struct {
	hasBooted    bool // its user data has run
	startsAtBoot bool // it has followed the order every-boot
	bootID       string
}

// bootFields returns the part of a report that concerns reboots.
func (m *machine) bootFields() string {
	fields := "&every_boot=no"
	if m.hasBooted || m.wasArmed {
		fields = "&every_boot=done"
	}
	if m.bootID == "" {
		return fields + "&boot=1"
	}
	return fields + "&boot=2&boot_id=" + m.bootID
}

// powerIncidents hit one group, except for the last two, which hit all machines and the service.
var powerIncidents = incidents{
	"reboot of one":        onMembers(justOne, (*world).reboot),
	"reboot of a minority": onMembers(aMinority, (*world).reboot),
	"reboot of a majority": onMembers(aMajority, (*world).reboot),
	"one that is off":      onMembers(justOne, (*world).unplug),
	"minority that is off": onMembers(aMinority, (*world).unplug),
	"majority that is off": onMembers(aMajority, (*world).unplug),
	"reboot of all":        onSite((*world).reboot),
	"power cut":            onSite((*world).unplug),
}

func justOne(int) int        { return 1 }
func aMinority(size int) int { return (size - 1) / 2 }
func aMajority(size int) int { return size/2 + 1 }

// onMembers hits a part of a group. In every second story that happens at once, and otherwise within a minute.
func onMembers(part func(size int) int, hit func(*world, *machine, step)) func(*world, step) bool {
	return func(w *world, s step) bool {
		g := w.groups[s.pick%len(w.groups)]
		all := slices.DeleteFunc(slices.Clone(g.rented), func(m *machine) bool { return !m.hasPower() })
		n := min(part(g.size()), len(all))
		for i := range n {
			m := all[(s.pick/2+i)%len(all)]
			w.after(time.Duration(i*int(w.seed%2))*20*time.Second, func() { hit(w, m, s) })
		}
		return n > 0
	}
}

// onSite hits all machines at once. The service comes back before, with or after them.
func onSite(hit func(*world, *machine, step)) func(*world, step) bool {
	return func(w *world, s step) bool {
		if p := w.process; p != nil {
			p.die([]time.Duration{30 * time.Second, s.lasts, s.lasts + 10*time.Minute}[s.pick%3])
		}
		for _, m := range w.ownMachines() {
			hit(w, m, s)
		}
		return len(w.ownMachines()) > 0
	}
}

func (m *machine) hasPower() bool { return m.health == running || m.health == hung }

func (m *machine) hasDisk() bool { return m.health != gone }

// reboot restarts a machine. Its provider says all the time that it runs.
func (w *world) reboot(m *machine, _ step) {
	if m.hasPower() {
		w.logf("%v reboots", m)
		w.halt(m, hung)
		w.boot(m)
	}
}

// unplug switches a machine off. Mostly its power comes back. Otherwise it stays off until the service calls for a person.
func (w *world) unplug(m *machine, s step) {
	if !m.hasPower() {
		return
	}
	w.logf("%v is off", m)
	w.halt(m, switchedOff)
	m.dismissed = m.dismissed || m.group.role != quorumRole // it is replaced as soon as the provider calls it dead
	m.hasFailed = true
	m.wasOffInOutage = w.isInOutage() && m.group.role != quorumRole
	if s.pick%5 == 1 && m.group.role == quorumRole { // a watcher of the provider's events
		w.report(m, provisioning.Observation{Kind: provisioning.NodeLost, Reason: "it was stopped"})
	}
	if s.pick%4 != 3 {
		w.inThisBoot(m, s.lasts+m.between(0, time.Minute), func() { w.switchOn(m) })
	}
}

// switchOn starts a machine that is off or has crashed.
func (w *world) switchOn(m *machine) {
	if m.hasDisk() && !m.hasPower() {
		w.logf("%v is switched on", m)
		w.halt(m, hung)
		w.boot(m)
	}
}

// halt ends all programs of a machine, which forgets what is not on its disk.
func (w *world) halt(m *machine, h health) {
	w.noteHalt(m)
	w.noteLostPart(m)
	m.hasBooted = m.hasBooted || m.header != nil
	m.health, m.agent, m.script, m.member, m.command = h, agent{}, script{}, member{}, nil
	m.model.BeginBoot()
	m.stops++
}

// boot starts the loop of phonehome: from the user data, which runs only once, or from the script of an armed machine.
func (w *world) boot(m *machine) {
	if w.cluster.addressesChange && m.hasBooted && m.group.role.keepsData() {
		w.changeAddress(m)
	}
	w.inThisBoot(m, m.between(15*time.Second, 90*time.Second), func() {
		if m.health != hung {
			return
		}
		if m.hasBooted && !m.startsAtBoot {
			w.judgeEmptyBoot(m)
			return
		}
		if m.health = running; m.hasBooted {
			m.bootID = strconv.Itoa(m.stops)
		}
		if w.runScript(m); m.hasBooted && !m.started && !m.draining && !m.stopped { // with or without an answer
			w.startAgent(m)
		}
	})
}
