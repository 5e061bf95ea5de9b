// This file has what the script of an earlier release leaves out. A machine keeps that script until it reboots.
//
// It reports once in each interval and never in between, checks its command only then, and waits for each stop. It knows
// neither programs nor deadlines, and forgets a success in a reboot.

package scriptmodel

import (
	"maps"
	"strings"
)

func isEarlierField(name string) bool {
	switch name {
	case "started", "served", "running", "health", "output", "exits", "status", "round", "have", "applied", "handover", "handover_output":
		return true
	}
	return false
}

func (l *Loop) ignoreLaterVariables(hadData bool) {
	maps.DeleteFunc(l.Told, func(name, _ string) bool {
		return strings.HasPrefix(name, "swactor_") && name != "swactor_leave" && name != "swactor_host"
	})
	l.rules, l.HasData = "", hadData
}
