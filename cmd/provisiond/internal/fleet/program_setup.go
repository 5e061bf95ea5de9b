// This file says what a reload or a restart means for the setup and the hooks of a program.

package fleet

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/members"
)

// setupNotes returns sentences that follow the name of the group. old is nil for a new group.
func (c *Candidate) setupNotes(old, g *config.Group, plan *ProgramPlan) (notes []string) {
	if old == nil || g.Jobs != nil {
		return nil
	}
	add := func(holds bool, format string, args ...any) {
		if holds {
			notes = append(notes, fmt.Sprintf(format, args...))
		}
	}
	was, is, hasNewCommand := &old.Program, &g.Program, plan.Was != plan.Is
	const harmless = "%s changes from %v to %v, which by itself runs nothing again"
	add(!reflect.DeepEqual(was.SetupInputs, is.SetupInputs), harmless, "setupInputs", describeList(was.SetupInputs), describeList(is.SetupInputs))
	add(!slices.Equal(was.Collect, is.Collect), harmless, "task.collect", was.Collect, is.Collect)
	add(changesInTurn(old) != changesInTurn(g), harmless, "changeInTurn", changesInTurn(old), changesInTurn(g))

	if len(is.Setup) > 0 {
		const usual = provisioning.DefaultBootstrapTimeout
		add(cmp.Or(g.BootTimeout, usual) > cmp.Or(old.BootTimeout, usual), "a setup that is running gets the longer bootTimeout too")
		add(plan.Restarts > 0, "%s", c.describeSetup(old, g))
		mayReuse := is.InPlace && g.Task() != nil && c.Past.HasMachines(g.Spec.GroupID)
		add(mayReuse && hasNewCommand, "on a machine that is kept, %s", c.describeSetup(old, g))
	}

	mayHaveNewHook := slices.Contains(plan.Changes, "changeCommand") || slices.Contains(plan.Changes, "files")
	keepsOldHook := !is.InPlace || is.ChangeInTurn && hasNewCommand
	if g.Membership() == members.Quorum && len(is.Change) > 0 && !keepsOldHook {
		add(mayHaveNewHook && !maps.Equal(imageSet(old), imageSet(g)), "the members with the old image get the new changeCommand and its files at once. "+
			"It has to work on both images, or the quorum stays a member short")
	}
	return notes
}

// changesInTurn is the key changeInTurn with its default.
func changesInTurn(g *config.Group) bool {
	return g.Program.ChangeInTurn || !g.Program.ChangeAtOnce && g.Membership() != members.Quorum
}

func describeList(inputs []string) string {
	if inputs == nil {
		return "all variables and secrets"
	}
	return fmt.Sprint(inputs)
}

func imageSet(g *config.Group) map[string]bool {
	images := make(map[string]bool)
	for _, offer := range g.Offers() {
		images[offer.Image] = true
	}
	return images
}

// describeSetup says whether the setup runs when a machine restarts with a new program.
func (c *Candidate) describeSetup(old, g *config.Group) string {
	was, is := c.Past.choices.definitionOf(old), c.choices.definitionOf(g)
	if was.Files != is.Files || !slices.Equal(was.Setup, is.Setup) {
		return "its setup runs again"
	}
	names := slices.Compact(slices.Sorted(slices.Values(append(old.InputNames(), g.InputNames()...))))
	return describeInputs(g, slices.DeleteFunc(names, func(name string) bool {
		before, wasSet := was.Env[name]
		after, isSet := is.Env[name]
		return before == after && wasSet == isSet && old.Secrets[name].IsSet() == g.Secrets[name].IsSet()
	}), nil)
}

// RestartNote says whether a restart of a group runs its setup. It returns "" if there is none.
func (f *Fleet) RestartNote(id provisioning.NodeGroupID) string {
	g := f.File.Group(id)
	if g == nil || len(g.Program.Setup) == 0 {
		return ""
	}
	return fmt.Sprintf("%s: %s.", id, describeInputs(g, nil, slices.Sorted(maps.Keys(g.Secrets))))
}

// describeInputs takes the names whose values have changed, and those that may have. Only a machine knows which secrets its setup had.
func describeInputs(g *config.Group, changed, doubtful []string) string {
	listed := func(names []string) []string {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !g.Program.IsInputOfSetup(name) })
	}
	if names := listed(changed); len(names) > 0 {
		return "its setup runs again for the new value of " + strings.Join(names, ", ")
	}
	text := "its setup does not run again"
	if names := listed(slices.Sorted(maps.Keys(g.Secrets))); len(names) > 0 {
		text = "its setup runs again only where it had another value of " + strings.Join(names, " or ")
	}
	if names := g.UnlistedInputs(slices.Concat(changed, doubtful)); len(names) > 0 {
		text += fmt.Sprintf(". It mentions %s, so list that in setupInputs if a new value should repeat it", strings.Join(names, ", "))
	}
	return text
}
