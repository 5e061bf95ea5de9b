// This file says in a few lines how a group is doing as a whole.

package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/internal/supervise/outputs"
	"github.com/swactor/provisioning/members"
)

// verdict is a colored line below the name of a group.
type verdict struct {
	Tone     tone     `json:"tone"`
	Headline string   `json:"headline"`
	Detail   sentence `json:"detail"`
}

// tone is the color of a verdict.
type tone string

const (
	plainTone   tone = "plain" // a fact that says nothing about whether the group works
	goodTone    tone = "good"
	busyTone    tone = "busy"
	warningTone tone = "warning"
	badTone     tone = "bad"
)

// sentence is a text whose times the browser writes, in its own zone. So status.json does not change with time alone.
type sentence []phrase

// phrase has one of its fields.
type phrase struct {
	Text  string    `json:"text,omitempty"`
	At    time.Time `json:"at,omitzero"`    // is shown as a date
	Since time.Time `json:"since,omitzero"` // is shown as the time that has passed
	Until time.Time `json:"until,omitzero"` // is shown as the time that is left
}

func say(format string, args ...any) sentence { return sentence(nil).say(format, args...) }

func (s sentence) say(format string, args ...any) sentence {
	return append(s, phrase{Text: fmt.Sprintf(format, args...)})
}

func (s sentence) at(t time.Time) sentence    { return append(s, phrase{At: t}) }
func (s sentence) since(t time.Time) sentence { return append(s, phrase{Since: t}) }
func (s sentence) until(t time.Time) sentence { return append(s, phrase{Until: t}) }

// several returns a number with its noun, as in "3 members".
func several(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// someOf returns the subject and the verb of a sentence, as in "1 of 3 members is".
func someOf(some, all int, noun string) string {
	verb := "are"
	if some == 1 || all == 1 {
		verb = "is"
	}
	return fmt.Sprintf("%d of %s %s", some, several(all, noun), verb)
}

// verdictsOf returns the lines of a group. status is zero if the group has no slots.
func verdictsOf(c *provisioning.Controller, id provisioning.NodeGroupID, g *groupView, status provisioning.GroupStatus, state condition.Condition) (all []verdict) {
	if _, isWitness := seam.WitnessedGroup(id); isWitness {
		return []verdict{{plainTone, "Witness", say("it runs no command, and only tests whether a new machine can reach this service.")}}
	}
	if g.Majority != nil {
		all = append(all, judgeMajority(g.Majority))
	}
	if g.Rest != nil {
		all = append(all, judgeRest(g.Rest))
	} else if g.Task != nil {
		all = append(all, judgeTask(g.Task, members.ResultOf(c, id)))
	}
	if g.Program != nil && g.Program.Of > 0 {
		all = append(all, judgeProgram(g.Program))
	}
	if g.WaitsFor != "" {
		all = append(all, verdict{warningTone, "Lacks " + string(g.WaitsFor), say("that group has no member up, so no command can start here.")})
	}
	if g.Sidecar && status.Desired == 0 {
		all = append(all, verdict{plainTone, "Idle", say("it has machines only while a group that needs it has some.")})
	}
	switch isOfOther := state.Group != "" && state.Group != id; {
	case state.State != condition.Stalled && state.State != condition.Blocked:
	case !isOfOther:
		all = append(all, judgeCondition(state))
	case state.Group != g.WaitsFor:
		all = append(all, verdict{warningTone, "Waits for " + string(state.Group), say("%s", withStop(state.Message))})
	}
	return all
}

// describeTally returns a clause such as "2 of 3 members are up, and it needs 2".
func describeTally(m *membership.Majority) string {
	return fmt.Sprintf("%s up, and it needs %d", someOf(m.Up, m.Size, "member"), m.Least)
}

func judgeMajority(m *membership.Majority) verdict {
	detail := say("%s.", describeTally(m))
	switch m.State {
	case membership.Founding:
		return verdict{busyTone, "Starting", detail}
	case membership.Lost:
		return verdict{badTone, "No majority", detail}
	case membership.Doubtful:
		return verdict{warningTone, "May have no majority", detail}
	}
	v := verdict{goodTone, "Has its majority", detail.say(" It can lose none.")}
	if m.Up > m.Least {
		v.Detail = detail.say(" It can lose %d.", m.Up-m.Least)
	}
	if m.Up < m.Size {
		v.Tone = warningTone
	}
	return v
}

func judgeRest(r *membership.Rest) verdict {
	detail := say("it rents nothing until ").at(r.Until).say(" (in ").until(r.Until).say(")")
	if r.AwaitsNeed { // which may outlast that time
		detail = say("it rents nothing before ").at(r.Until).say(", nor until the groups that it needs are up")
	}
	return verdict{warningTone, "Resting", detail.say(", because %s.", r.Reason)}
}

func judgeTask(t *membership.Task, result members.Result) verdict {
	var v verdict
	switch {
	case t.Canceled:
		v = verdict{plainTone, "Canceled", say("a person has ended it.")}
	case t.State == membership.TaskFailed:
		v = verdict{badTone, "Failed", say("%s", withStop(t.Failure))}
	case t.State == membership.TaskSucceeded:
		v = verdict{goodTone, "Succeeded", say("its work is done.")}
	default:
		return judgeOpenTask(t)
	}
	v.Detail = append(v.Detail, describeOutputs(result)...)
	switch {
	case !t.IdleUntil.IsZero():
		v.Detail = v.Detail.say(" Its machines stay billed until ").at(t.IdleUntil).say(".")
	case t.Ended:
		v.Detail = v.Detail.say(" Its machines are gone.")
	default:
		v.Detail = v.Detail.say(" Its machines are still billed.")
	}
	v.Detail = withBeginning(v.Detail, t)
	return v
}

// judgeOpenTask is for a run that has no result yet.
func judgeOpenTask(t *membership.Task) verdict {
	v := verdict{busyTone, "Waiting to run", say("%s done", someOf(t.Done, t.Count, "command"))}
	switch {
	case t.Uploads:
		v.Headline = "Uploading its outputs"
	case t.State == membership.TaskRuns:
		v.Headline = "Running"
	case t.Done >= t.Count:
		v.Headline = "Ending"
	case t.Failures > 0:
		v.Tone, v.Headline = warningTone, "Waiting to run again"
	}
	if t.Failures > 0 {
		v.Detail = v.Detail.say(", after %s", several(t.Failures, "failure"))
	}
	if t.Excused > 0 {
		v.Detail = v.Detail.say("; %d of its tries ended early and did not count", t.Excused)
	}
	v.Detail = withBeginning(v.Detail.say("."), t)
	if t.Failure != "" {
		v.Tone, v.Detail = warningTone, v.Detail.say(" It will fail: %s", withStop(t.Failure))
	}
	return v
}

// describeOutputs says where the outputs of a run are, and which are missing.
func describeOutputs(r members.Result) (s sentence) {
	switch {
	case r.Outputs == "":
	case outputs.LacksFiles(r.Outputs):
		s = say(" No output files are in %s.", r.Outputs)
	default:
		s = say(" Its outputs are in %s.", r.Outputs)
	}
	if r.Missing != "" {
		s = s.say(" Outputs are missing from %s", withStop(r.Missing))
	}
	return s
}

func withBeginning(s sentence, t *membership.Task) sentence {
	if t.Began.IsZero() {
		return s
	}
	return s.say(" It began ").since(t.Began).say(" ago.")
}

// withStop ends a text with one full stop.
func withStop(text string) string { return strings.TrimRight(text, ". \t\r\n") + "." }

// judgeProgram names the machines that run another program than the wanted one. It is never green, because a machine has its
// program even while it is down.
func judgeProgram(p *membership.Rollout) verdict {
	detail := say("%s is on %d of %s.", p.Wanted, p.Have, several(p.Of, "machine"))
	for _, node := range slices.Sorted(maps.Keys(p.Runs)) {
		switch release := p.Runs[node]; release {
		case p.Wanted:
		case "boot":
			detail = detail.say(" %s still has the command of its boot.", node)
		default:
			detail = detail.say(" %s still has %s.", node, release)
		}
	}
	if !p.DeployedAt.IsZero() {
		detail = detail.say(" It was deployed at ").at(p.DeployedAt).say(".")
	}
	switch {
	case p.Failed:
		return verdict{badTone, "Program has failed", detail}
	case p.Pending:
		return verdict{busyTone, "Program is changing", detail}
	}
	return verdict{plainTone, "Program", detail}
}

// judgeCondition leaves out the message of a blocked group, which is in the list of what needs attention.
func judgeCondition(c condition.Condition) verdict {
	var remedies []string
	for _, r := range c.Remedies {
		remedies = append(remedies, r.Text)
	}
	detail := say("since ").at(c.Since).say(" (%s).", c.Reason)
	if remedies != nil {
		detail = detail.say(" To do: %s.", strings.Join(remedies, "; or else "))
	}
	if c.State == condition.Blocked {
		return verdict{badTone, "Blocked", detail}
	}
	return verdict{warningTone, "Stalled", detail.say("\n%s", c.Message)}
}
