// This file finds the names with which an argument can be completed.

package cli

import (
	"context"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
)

// completer lists the values of an argument or a flag. It may read the file and ask the service, but opens no store and
// no provider. It reports no errors, which would land in the middle of the user's line: it offers less, and the
// command says what is wrong when it runs.
type completer func(context.Context, *invocation) offer

// flagValues has a completer for each name that the usage of a flag gives to its value.
var flagValues = map[string]completer{
	"FILE":     offerPaths(fileNames),
	"GROUP":    offerGroupsOfFile,
	"FORMAT":   offerWords(string(textLog), string(logfmtLog), string(jsonLog)),
	"LEVEL":    offerWords("debug", "info", "warn", "error"),
	"DURATION": nil,
}

func offerPaths(kind offerKind) completer {
	return func(context.Context, *invocation) offer { return offer{kind: kind} }
}

func offerWords(words ...string) completer {
	return func(context.Context, *invocation) (o offer) {
		for _, word := range words {
			o.add(word, "")
		}
		return o
	}
}

func offerCommands(context.Context, *invocation) (o offer) {
	for _, c := range allCommands() {
		o.add(c.name, c.summary)
	}
	return o
}

func offerExamples(_ context.Context, in *invocation) (o offer) {
	files, _ := fs.Glob(in.examples, "examples/*.yaml") // only a malformed pattern is an error
	for _, file := range files {
		o.add(strings.TrimSuffix(path.Base(file), ".yaml"), "")
	}
	return o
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
	groups := offerGroups(ctx, in).candidates
	return offer{candidates: slices.DeleteFunc(groups, func(c candidate) bool { return c.description != aTask })}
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
