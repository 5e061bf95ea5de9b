// This file finds the names with which an argument can be completed.

package cli

import (
	"context"
	"os"
	"slices"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
)

// offer is what may stand at one place of a command line.
type offer []candidate

type candidate struct{ word, description string }

func (o *offer) add(word, description string) { *o = append(*o, candidate{word, description}) }

// completer lists the values of an argument or a flag. It may read the file and ask the service, but opens no store and
// no provider. It reports no errors, which would land in the middle of the user's line: it offers less, and the
// command says what is wrong when it runs.
type completer func(context.Context, *invocation) offer

// flagValues has the completers of the flags, by name. For a flag without one, the shell completes the name of a file.
var flagValues = map[string]completer{
	"rent":       offerGroupsOfFile,
	"log-format": offerWords(logFormats...),
	"log-level":  offerWords("debug", "info", "warn", "error"),
}

func offerWords(words ...string) completer {
	return func(context.Context, *invocation) (o offer) {
		for _, word := range words {
			o.add(word, "")
		}
		return o
	}
}

func offerCommands(_ context.Context, in *invocation) (o offer) {
	for _, c := range in.root.Commands {
		o.add(c.Name, c.Usage)
	}
	return o
}

func offerExamples(ctx context.Context, in *invocation) offer {
	return offerWords(exampleNames(in.examples)...)(ctx, in)
}

// The descriptions of a group.
const (
	aGroup = "group"
	aTask  = "task"
)

func describeGroup(isTask bool) string {
	if isTask {
		return aTask
	}
	return aGroup
}

// offerGroupsOfFile is for the commands that act on the file as it is on the disk.
func offerGroupsOfFile(_ context.Context, in *invocation) (o offer) {
	if !in.hasRegularFile() {
		return o
	}
	if file, err := config.Read(in.path); err == nil {
		for _, g := range file.Groups {
			o.add(string(g.Spec.GroupID), describeGroup(g.Task() != nil))
		}
	}
	return o
}

// offerGroups prefers the groups of the service, because the file may have been edited since the last reload.
func offerGroups(ctx context.Context, in *invocation) (o offer) {
	report, hasAnswered := peek[progress.Report](ctx, in, progressRoute)
	if !hasAnswered {
		return offerGroupsOfFile(ctx, in)
	}
	for _, g := range report.Groups {
		o.add(string(g.ID), describeGroup(g.Task != nil))
	}
	return o
}

func offerTasks(ctx context.Context, in *invocation) offer {
	return slices.DeleteFunc(offerGroups(ctx, in), func(c candidate) bool { return c.description != aTask })
}

func offerRetainedGroups(ctx context.Context, in *invocation) (o offer) {
	cluster, _ := peek[statusView](ctx, in, "/page/status.json")
	for _, g := range cluster.Status.Groups {
		if g.Retained {
			o.add(string(g.Group), "kept for its data")
		}
	}
	return o
}

func offerGroupsAndSlots(ctx context.Context, in *invocation) offer {
	o := offerGroups(ctx, in)
	slots, _ := peek[[]slotView](ctx, in, "/page/slots.json")
	for _, s := range slots {
		o.add(s.Node, s.kind())
	}
	return o
}

func offerSlotNames(ctx context.Context, in *invocation) (o offer) {
	slots, _ := peek[[]slotView](ctx, in, "/page/slots.json")
	for _, s := range slots {
		o.add(s.Node, s.kind())
	}
	return o
}

func offerSlotsAndAgents(ctx context.Context, in *invocation) (o offer) {
	slots, _ := peek[[]slotView](ctx, in, "/page/slots.json")
	for _, s := range slots {
		o.add(s.Node, s.kind())
		if s.Agent != "" {
			o.add(s.Agent, "the agent of "+s.Node)
		}
	}
	return o
}

// peek reads a route of the service, if that answers.
func peek[Answer any](ctx context.Context, in *invocation, route string) (answer Answer, hasAnswered bool) {
	hasAnswered = in.hasRegularFile() && in.service().Get(ctx, route, &answer) == nil
	return answer, hasAnswered
}

// hasRegularFile is false for a pipe or a terminal, where a read would block, or take the input of the command.
func (in *invocation) hasRegularFile() bool {
	info, err := os.Stat(in.path)
	return err == nil && info.Mode().IsRegular()
}
