//go:build linux

// This file reads what provisiond says about its fleet.

package statedirs

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// status is the part of "status -json" that a takeover must not change.
type status struct {
	Cluster struct {
		Status struct {
			Paused bool
			Groups []groupStatus
		}
		Groups map[string]struct{ Program struct{ Pending bool } }
	}
	Slots []slotStatus
	Tasks []taskStatus
}

type groupStatus struct {
	Group                           string
	Desired, Up, Halted, Unreplaced int
}

type slotStatus struct {
	Node, State, Agent, Activity, Power string
	Machine                             struct{ ID, Address string }
}

type taskStatus struct {
	Group, State string
	Count        int
	Result       struct {
		Version, Began         string
		Done, Status, Failures int
		Over, Ended            bool
		Missing                string
	}
}

// statusText asks again after a failure, because there is no status before the service leads, or during a slow reload.
func (l *lab) statusText() (text string) {
	l.t.Helper()
	l.awaitNoObjection(func() string {
		code, out, errs := l.try("status -json")
		if text = out; code != 0 {
			return "status fails: " + errs
		}
		return ""
	})
	return text
}

func (l *lab) status() (s status) {
	l.t.Helper()
	must(l.t, json.Unmarshal([]byte(l.statusText()), &s))
	return s
}

// slot returns the zero value for a slot that the status lacks.
func (s status) slot(node string) slotStatus {
	return find(s.Slots, func(slot slotStatus) bool { return slot.Node == node })
}

func (s status) group(name string) groupStatus {
	return find(s.Cluster.Status.Groups, func(g groupStatus) bool { return g.Group == name })
}

func (s status) task(group string) taskStatus {
	return find(s.Tasks, func(t taskStatus) bool { return t.Group == group })
}

func find[T any](list []T, is func(T) bool) (found T) {
	if i := slices.IndexFunc(list, is); i >= 0 {
		return list[i]
	}
	return found
}

// facts returns a line for each group, machine and task. A slot without a machine changes its state with each try to rent one.
func (s status) facts() []string {
	facts := []string{fmt.Sprint("paused: ", s.Cluster.Status.Paused)}
	for _, g := range s.Cluster.Status.Groups {
		facts = append(facts, fmt.Sprintf("%+v, deploying: %t", g, s.Cluster.Groups[g.Group].Program.Pending))
	}
	for _, slot := range s.Slots {
		if slot.Machine.ID != "" {
			facts = append(facts, fmt.Sprintf("%+v", slot))
		}
	}
	for _, task := range s.Tasks {
		facts = append(facts, fmt.Sprintf("%+v", task))
	}
	slices.Sort(facts)
	return facts
}

// awaitUp waits until a group has so many machines up.
func (l *lab) awaitUp(group string, count int) {
	l.t.Helper()
	l.await(fmt.Sprintf("%s has %d machines up", group, count), func() bool {
		_, hosts, _ := l.try("hosts " + group) // it may fail until then
		return strings.Count(hosts, "\n") == count
	})
}

// awaitSlot waits until a slot is as wanted, and returns it.
func (l *lab) awaitSlot(what string, is func(slotStatus) bool) (slot slotStatus) {
	l.t.Helper()
	l.await(what, func() bool {
		slot = find(l.status().Slots, is)
		return slot.Node != ""
	})
	return slot
}

func (l *lab) awaitReady(node string) slotStatus {
	l.t.Helper()
	return l.awaitSlot(node+" is ready", func(s slotStatus) bool { return s.Node == node && s.State == "ready" })
}

// expectEmptyPlan expects that a reload would rent, replace, give back, erase and repeat nothing.
func (l *lab) expectEmptyPlan() {
	l.t.Helper()
	type change struct {
		Rents, Replaces, GivesBack int
		RunsAgain, Erases          bool
	}
	var plan struct{ Groups []change }
	text := l.expect(0, "plan -json")
	must(l.t, json.Unmarshal([]byte(text), &plan))
	l.assert(len(plan.Groups) > 0 && !slices.ContainsFunc(plan.Groups, func(c change) bool { return c != change{} }), "the plan is empty:\n%s", text)
}

// expectLog expects each line of a share once, whichever service has fetched it.
func (l *lab) expectLog(slot string) {
	l.t.Helper()
	out := l.expect(0, "logs "+slot)
	for _, line := range []string{"first line of " + slot, "last line of " + slot} {
		l.assert(strings.Count(out, line) == 1, "the log has %q once:\n%s", line, out)
	}
}

// expectOutputs expects that a task has had one run, which has the outputs of so many slots.
func (l *lab) expectOutputs(group string, count int) {
	l.t.Helper()
	l.expectOutputsIn("results", group, count)
}

func (l *lab) expectOutputsIn(dir, group string, count int) {
	l.t.Helper()
	for i := range count {
		got := l.read(fmt.Sprintf("%s/%s/latest/%d/result", dir, group, i))
		l.assert(got == fmt.Sprintf("result of %s-%d\n", group, i), "slot %d of %s has its output: %q", i, group, got)
	}
	entries, err := filepath.Glob(filepath.Join(l.dir, dir, group, "*"))
	must(l.t, err)
	l.assert(len(entries) == 2, "the outputs are one run and the link to it: %q", entries)
}
