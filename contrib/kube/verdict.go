// This file defines what the conditions of an object say.

package kube

import (
	"fmt"
	"strings"

	"github.com/swactor/provisioning/condition"
)

// maxSummary limits the part of a message that may quote a provider or a command, so that the remedies always fit.
const maxSummary = 2000

// A verdict is a condition whose remedies are written for a user of kubectl.
type verdict struct {
	condition.Condition
	remedies []remedy
}

// A remedy is an instruction, with the command that carries it out. It has none if the work is done elsewhere.
type remedy struct {
	text    string
	command string
}

func newVerdict(state condition.State, reason condition.Reason, format string, args ...any) *verdict {
	return &verdict{State: state, Reason: reason, Message: fmt.Sprintf(format, args...)}
}

func progressing(reason condition.Reason, format string, args ...any) *verdict {
	return newVerdict(condition.Progressing, reason, format, args...)
}

func stalled(reason condition.Reason, format string, args ...any) *verdict {
	return newVerdict(condition.Stalled, reason, format, args...)
}

func blocked(reason condition.Reason, format string, args ...any) *verdict {
	return newVerdict(condition.Blocked, reason, format, args...)
}

// offer adds a remedy, and returns v.
func (v *verdict) offer(r remedy) *verdict {
	v.remedies = append(v.remedies, r)
	return v
}

func (v *verdict) isStalled() bool {
	return v.State == condition.Stalled || v.State == condition.Blocked
}

// text gives each remedy and each command a line of its own. It joins the lines of the summary, so that the output of a
// machine cannot pose as a command.
func (v *verdict) text() string {
	lines := []string{truncate(strings.Join(strings.Fields(v.Message), " "), maxSummary)}
	for _, r := range v.remedies {
		sentence := "- " + strings.ToUpper(r.text[:1]) + r.text[1:]
		if r.command == "" {
			lines = append(lines, sentence+".")
		} else {
			lines = append(lines, sentence+":", "  "+r.command)
		}
	}
	return strings.Join(lines, "\n")
}

// truncate returns valid UTF-8 of at most limit bytes.
func truncate(text string, limit int) string {
	return strings.ToValidUTF8(text[:min(len(text), limit)], "")
}
