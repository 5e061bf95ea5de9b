// This file tells the script the rules for a try, which is one start of the command with all the processes that it leads to.

package members

import (
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// tryRules are the rules that differ between machines.
type tryRules struct {
	highLimits   bool          // on open files and locked memory
	markedLines  bool          // the script marks the lines that it adds to the log
	hasOutputs   bool          // the command gets $SWACTOR_OUTPUTS, even if that is not delivered
	ownDirectory bool          // it counts only at the first start on a machine
	changeInTurn bool          // a command keeps its change command until it restarts
	allInputs    bool          // a variable that is no longer named stays an input of the setup
	shutdown     time.Duration // from SIGTERM to SIGKILL in a shutdown, or 0 for the default
}

func (re *reports) tryRulesOf(m *machine.Machine) tryRules {
	return tryRules{
		highLimits:   re.IsFinite,
		markedLines:  re.IsFinite,
		hasOutputs:   re.IsFinite,
		changeInTurn: re.KeepsOldHook(m),
		allInputs:    re.Own != nil && re.SetupInputs == nil,
		ownDirectory: !m.Command.HasStarted() && !re.staysAtHome(m),
		shutdown:     re.drainTimeout,
	}
}

// words returns the value of swactor_rules.
func (r tryRules) words() string {
	// The scripts and systemd units that earlier releases have left on running machines follow the first two only if told to.
	words := "whole-try unbuffered"
	add := func(holds bool, word string) {
		if holds {
			words += " " + word
		}
	}
	add(r.highLimits, "high-limits")
	add(r.markedLines, "marked-lines")
	add(r.hasOutputs, "watched-outputs")
	add(r.ownDirectory, "own-directory")
	add(r.changeInTurn, "change-in-turn")
	add(r.allInputs, "all-inputs")
	return words
}

func (re *reports) staysAtHome(m *machine.Machine) bool {
	if home := re.Memo.Home; home == group.HomeForNone || home == group.HomeForAll {
		return home == group.HomeForAll
	}
	n := lifecycle.InSlot(re.controller.Driver(), m.Key.Node)
	return slices.Contains(strings.Fields(string(re.Memo.Home)), group.HomeDigest(&n.Spec.Boot, n.Spec.Shape.Image))
}
