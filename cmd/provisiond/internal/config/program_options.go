// This file reads the keys setupInputs, changeInTurn and task.collect, and notes where one seems to be missing.

package config

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/internal/supervise/outputs"
	"github.com/swactor/provisioning/members"
)

// ProgramOptions are the keys of a program whose change neither restarts a command nor deploys a directory.
type ProgramOptions struct {
	SetupInputs, Collect []string // as in [members.Program], so an empty SetupInputs differs from nil
	// ChangeInTurn and ChangeAtOnce say that the key changeInTurn is true or false. Without the key, neither is set.
	ChangeInTurn, ChangeAtOnce bool
}

func (r *reader) programOptions(g *Group, keys groupKeys) {
	if g.Jobs != nil {
		r.refuse(g.Key, "is not possible with jobs, whose machines are replaced for each change; remove it", "setupInputs", "changeInTurn")
		return
	}
	g.Program.ProgramOptions = ProgramOptions{SetupInputs: keys.SetupInputs, Collect: keys.Task.Collect,
		ChangeInTurn: keys.ChangeInTurn, ChangeAtOnce: !keys.ChangeInTurn && r.has(g.Key+".changeInTurn")}
	if keys.Membership == members.Quorum && keys.SetupInputs == nil {
		g.Program.SetupInputs = []string{}
	}
	if len(keys.SetupInputs) > 0 && !r.has(g.Key+".setup") {
		r.fault(g.Key+".setupInputs", "has no setup to repeat; add setup, or remove it")
	}
	for i, name := range keys.SetupInputs {
		if !variablePattern.MatchString(name) || membership.IsReserved(name) {
			r.fault(fmt.Sprintf("%s.setupInputs[%d]", g.Key, i), "is no name for env or secretFiles; write only the name, such as VERSION")
		}
	}
	for i, pattern := range keys.Task.Collect {
		if err := outputs.CheckPattern(pattern); err != nil {
			r.fault(fmt.Sprintf("%s.task.collect[%d]", g.Key, i), `%v; write a directory or a pattern, such as results or "runs/*/*.pt"`, err)
		}
	}
}

// missingOptions gives only notes, because each is a guess about a file that may well work.
func (w *warner) missingOptions(g *Group) {
	p := &g.Program
	if g.Jobs != nil || !p.IsDelivered() {
		return
	}
	for _, name := range p.SetupInputs {
		if !slices.Contains(g.InputNames(), name) {
			w.note(g.Key+".setupInputs", "has %s, which is in neither env nor secretFiles", name)
		}
	}
	if g.Task() != nil {
		w.missingResults(g)
	}
}

func (w *warner) missingResults(g *Group) {
	if _, err := os.Stat(g.Program.Dir); g.Program.Dir != "" && err != nil { // its scripts are unknown, and the packer says why
		return
	}
	isUsed := g.wordsOf(slices.Concat(g.Program.Command, g.Program.Setup))["SWACTOR_OUTPUTS"]
	if w.namesOutputs(g) && !isUsed && len(g.Program.Collect) == 0 {
		w.note(g.Key+".task.outputs", "is a directory of this host that gets only what is written to $SWACTOR_OUTPUTS, which the command does not mention; "+
			`name results in the working directory with collect, as in "collect: [results]"`)
	}
}

// InputNames returns the sorted names of the variables and secrets of a program.
func (g *Group) InputNames() []string {
	return slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(g.Program.Env)), maps.Keys(g.Secrets))))
}

// IsInputOfSetup reports whether a new value of a variable or a secret runs the setup again.
func (o ProgramOptions) IsInputOfSetup(name string) bool {
	return o.SetupInputs == nil || slices.Contains(o.SetupInputs, name)
}

// UnlistedInputs returns those of the names that the setup mentions, and that setupInputs leaves out.
func (g *Group) UnlistedInputs(names []string) []string {
	mentioned := g.wordsOf(g.Program.Setup)
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !mentioned[name] || g.Program.IsInputOfSetup(name) })
}

var identifier, pathLike = regexp.MustCompile(`\w+`), regexp.MustCompile(`[\pL\pN_./+-]+`)

// wordsOf returns the identifiers in a command, and in the files of the group that it names. Those may be in any language.
func (g *Group) wordsOf(command []string) map[string]bool {
	text := strings.Join(command, " ")
	for _, word := range pathLike.FindAllString(text, -1) {
		name := strings.TrimPrefix(strings.TrimPrefix(word, "SWACTOR_FILES"), "/")
		if g.Program.Dir == "" || !filepath.IsLocal(name) {
			continue
		}
		path := filepath.Join(g.Program.Dir, name)
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			content, _ := readAtMost(path, MaxSize) // the packer reports a file that cannot be read
			text += "\n" + string(content)
		}
	}
	words := make(map[string]bool)
	for _, word := range identifier.FindAllString(text, -1) {
		words[word] = true
	}
	return words
}
