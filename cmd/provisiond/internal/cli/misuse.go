// This file refuses a mistaken command line, and says what it may have meant.

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
	"github.com/urfave/cli/v3"
)

// unknownFlag begins the library's error about such a flag, which has no type of its own. The name follows.
const unknownFlag = "flag provided but not defined: -"

// usageError is a mistake in a command line. No command has run.
type usageError struct {
	error
	command *cli.Command // whose help explains the line
}

// synonyms has the words of other tools for our commands. They lead to a suggestion, and never run a command.
var synonyms = map[string][]string{
	"init":       {"new", "create"},
	"check":      {"validate", "verify", "lint", "test", "doctor"},
	"run":        {"start", "serve", "up", "launch"},
	"status":     {"ps", "ls", "list", "show", "info", "state"},
	"logs":       {"tail", "output"},
	"hosts":      {"nodes", "machines", "members", "ip"},
	"plan":       {"diff", "preview", "dry-run"},
	"reload":     {"apply", "deploy", "update", "scale"},
	"retry":      {"rerun"},
	"drain":      {"replace", "retire"},
	"pause":      {"stop", "suspend", "freeze"},
	"resume":     {"unpause", "continue"},
	"cancel":     {"stop", "kill", "abort"},
	"teardown":   {"destroy", "down"},
	"backup":     {"snapshot", "dump"},
	"completion": {"complete", "autocomplete"},
	"help":       {"usage"},
}

// checkWords refuses the lines that the library reads too generously. It would ignore the last word of
// "teardown -yes web", take the unknown flag in "backup -1" for a directory, and take the word " -yes" for a flag.
func (in *invocation) checkWords(_ context.Context, cmd *cli.Command) error {
	words := cmd.Args().Slice()
	if cmd == in.root && len(words) > 0 {
		return &usageError{in.unknownCommand(words[0]), cmd}
	}
	for _, arg := range in.args {
		if arg == "--" {
			break
		}
		name, _, _ := strings.Cut(arg, "=")
		trimmed := strings.TrimSpace(arg)
		looksLikeFlag := strings.HasPrefix(trimmed, "-") && trimmed != "-"
		if looksLikeFlag && (name != strings.TrimSpace(name) || slices.Contains(words, arg)) {
			return &usageError{fmt.Errorf(`%q is not a flag; if it is a name, write "--" before it`, arg), cmd}
		}
	}
	if len(words) > len(cmd.Arguments) {
		return &usageError{fmt.Errorf("%s got the extra argument %q%s", cmd.Name, words[len(cmd.Arguments)], in.fileHint()), cmd}
	}
	return nil
}

// explainUsageError adds our hints to a mistake that the library has found.
func (in *invocation) explainUsageError(_ context.Context, cmd *cli.Command, err error, _ bool) error {
	name, isUnknownFlag := strings.CutPrefix(err.Error(), unknownFlag)
	switch {
	case cmd == in.root && cmd.Args().Present(): // a mistyped command makes its flags unknown too
		err = in.unknownCommand(cmd.Args().First())
	case isUnknownFlag:
		err = fmt.Errorf("%w%s", err, cmp.Or(in.fileHint(), in.flagHint(cmd, name)))
	case strings.HasSuffix(err.Error(), ": parse error"): // the library says no more about a boolean
		err = fmt.Errorf("%w; write true or false, or leave the value out", err)
	}
	return &usageError{err, cmd}
}

// refuseMissingCommand shows the overview to a user who has only typed "provisiond".
func refuseMissingCommand(_ context.Context, root *cli.Command) error {
	cli.HelpPrinter(root.ErrWriter, cli.RootCommandHelpTemplate, root)
	fmt.Fprintln(root.ErrWriter)
	return &usageError{errors.New("a command is missing"), root}
}

func (in *invocation) unknownCommand(typed string) error {
	switch typed {
	case "rollback", "revert", "undo":
		return fmt.Errorf(`there is no command %q; to go back, undo the edit, then run "provisiond reload GROUP"`, typed)
	case "ssh", "exec", "shell":
		return fmt.Errorf(`there is no command %q; "provisiond status" has the address of each machine for your own ssh, and "provisiond logs" its output`, typed)
	}
	meant := in.commandsWhere(func(c *cli.Command) bool { return slices.Contains(synonyms[c.Name], typed) })
	if nearest := cli.SuggestCommand(in.root.Commands, strings.ToLower(typed)); meant == nil && beginAlike(typed, nearest) {
		meant = []string{nearest}
	}
	return fmt.Errorf("there is no command %q%s", typed, didYouMean(meant...))
}

// fileHint returns the end of the message about a line that names a YAML file without -config, or "".
func (in *invocation) fileHint() string {
	for _, arg := range in.args {
		switch {
		case strings.HasPrefix(strings.TrimLeft(arg, "-"), "config") && arg[0] == '-':
			return ""
		case !strings.HasPrefix(arg, "-") && (strings.HasSuffix(arg, ".yaml") || strings.HasSuffix(arg, ".yml")):
			return didYouMean("-config " + arg)
		}
	}
	return ""
}

// flagHint returns the end of the message about an unknown flag, or "".
func (in *invocation) flagHint(cmd *cli.Command, typed string) string {
	owners := in.commandsWhere(func(c *cli.Command) bool { return findFlag(c.Flags, typed) != nil })
	if owners != nil && cmd == in.root {
		return "; it goes after the command " + strings.Join(owners, " or ")
	}
	if nearest := strings.TrimLeft(cli.SuggestFlag(flagsOf(cmd), typed, false), "-"); beginAlike(typed, nearest) {
		return didYouMean("-" + nearest)
	}
	if owners != nil {
		return "; it is a flag of " + strings.Join(owners, " and ")
	}
	return ""
}

// beginAlike weeds out the library's suggestions. It names the nearest word however far that is, and would
// answer "teardown -dry-run" with "-force".
func beginAlike(typed, nearest string) bool {
	return typed != "" && nearest != "" && strings.EqualFold(typed[:1], nearest[:1])
}

func didYouMean(names ...string) string {
	if len(names) == 0 {
		return ""
	}
	return `; did you mean "` + strings.Join(names, `" or "`) + `"?`
}

func (in *invocation) commandsWhere(holds func(*cli.Command) bool) (names []string) {
	for _, c := range in.root.Commands {
		if holds(c) {
			names = append(names, c.Name)
		}
	}
	return names
}

// flagsOf returns the flags of a command, with those that it inherits.
func flagsOf(cmd *cli.Command) []cli.Flag {
	return slices.Concat(cmd.VisibleFlags(), cmd.VisiblePersistentFlags())
}

// findFlag returns nil if no flag has that name.
func findFlag(flags []cli.Flag, name string) cli.Flag {
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			return f
		}
	}
	return nil
}

// printMisuse prints the mistake and where to read more. The library would bury it under the whole help.
func (in *invocation) printMisuse(misuse *usageError) {
	fmt.Fprintln(in.errOut, "provisiond:", display.Printable(misuse.Error()))
	if misuse.command == in.root {
		fmt.Fprintln(in.errOut, `Run "provisiond help" for a list of the commands.`)
	} else {
		fmt.Fprintf(in.errOut, "Run \"%s -h\" for details and examples.\n", misuse.command.FullName())
	}
}

// statusOfMisuse is statusOf for a command line that cannot be parsed.
func statusOfMisuse(args []string) int {
	if slices.ContainsFunc(args, func(arg string) bool { return arg == "wait" || strings.TrimLeft(arg, "-") == "until-done" }) {
		return progress.NoResult
	}
	return 2
}
