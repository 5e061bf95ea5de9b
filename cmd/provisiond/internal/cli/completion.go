// This file connects our names to the completion of package urfave/cli.
//
// At each Tab, the library's scripts run the line up to the cursor, followed by --generate-shell-completion. They leave
// out the word at the cursor unless it begins with a dash, and keep those words of the answer that match it.

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/urfave/cli/v3"
)

// completionTimeout is how long a service that hangs may block the user's prompt.
const completionTimeout = time.Second

// plainWord matches the words that need no quotes in any shell, and cannot be taken for a flag. No others are
// offered, because some names come from a provider or a job system, and bash puts them on the line as they are.
var plainWord = regexp.MustCompile(`^[\w/][\w./-]*$`)

// scriptEndings has the shells that we support, and what follows the library's script for each.
var scriptEndings = map[string]string{
	"bash": `
# The function above passes the line to eval. A Tab after "provisiond teardown -yes >" would run that command, with the
# request for completions as the name of its output. So a line with an operator or a comment only completes files.
__provisiond_complete_plain_line() {
  [[ $COMP_LINE == *[$'<>()|&;#\x60\n']* ]] || __provisiond_bash_autocomplete
}
complete -o bashdefault -o default -F __provisiond_complete_plain_line provisiond
`,
	"zsh": "",
	"fish": `
# Unlike the other shells, fish does not fall back to the names of files.
complete -c provisiond -o config -l config -r -F
complete -c provisiond -n '__fish_seen_subcommand_from backup' -F
`,
}

// configureCompletionCommand adjusts the library's command, which has a subcommand for each shell.
func configureCompletionCommand(cmd *cli.Command) {
	cmd.Hidden = false
	cmd.Category = utilities
	cmd.Usage = "print the completion script for bash, zsh or fish"
	cmd.Description = `Prints a script with which the Tab key completes commands, flags, groups and
slots. Slots come from the running service, so only root and its own user get
them. To load the script, add a line to the startup file of your shell:

  ~/.bashrc                    eval "$(provisiond completion bash)"
  ~/.zshrc, after compinit     eval "$(provisiond completion zsh)"
  ~/.config/fish/config.fish   provisiond completion fish | source

Examples:
  provisiond completion bash  # print the script for bash`
	cmd.ArgValidator = func(_ context.Context, c *cli.Command) error {
		if c == cmd || c.Args().Present() {
			return &usageError{errors.New("completion needs one shell: bash, zsh or fish"), cmd}
		}
		return nil
	}
	cmd.Commands = slices.DeleteFunc(cmd.Commands, func(shell *cli.Command) bool {
		_, isSupported := scriptEndings[shell.Name]
		return !isSupported
	})
	for _, shell := range cmd.Commands {
		printScript := shell.Action
		shell.Action = func(ctx context.Context, shell *cli.Command) error {
			if err := printScript(ctx, shell); err != nil {
				return err
			}
			_, err := io.WriteString(shell.Root().Writer, scriptEndings[shell.Name])
			return err
		}
	}
}

// completion answers a script. arguments lists the values of the command's argument, and may be nil.
//
// The library's own answer knows no values, and writes each long flag with two dashes, so "-j" would match nothing.
func (in *invocation) completion(arguments completer) cli.ShellCompleteFunc {
	return func(ctx context.Context, cmd *cli.Command) {
		ctx, cancel := context.WithTimeout(ctx, completionTimeout)
		defer cancel()
		offers, prefix := in.completerFor(cmd, arguments)
		if offers == nil {
			return
		}
		seen := make(map[string]bool)
		for _, c := range offers(ctx, in) {
			if plainWord.MatchString(c.word) && !seen[c.word] {
				seen[c.word] = true
				fmt.Fprintln(in.out, strings.TrimSuffix(prefix+c.word+":"+display.OneLine(c.description), ":"))
			}
		}
	}
}

// completerFor returns the completer for the word at the cursor, or nil. prefix goes before each of its words.
//
// "-f<Tab>" and "-f <Tab>" send the same request, so a flag counts as finished once it has its whole name.
func (in *invocation) completerFor(cmd *cli.Command, arguments completer) (offers completer, prefix string) {
	var last string // before the request
	if len(in.args) > 1 {
		last = in.args[len(in.args)-2]
	}
	if strings.HasPrefix(last, "-") {
		name, value, _ := strings.Cut(strings.TrimLeft(last, "-"), "=")
		flag, isKnown := findFlag(flagsOf(cmd), name).(cli.DocGenerationFlag)
		if !isKnown {
			return offerFlags(cmd), strings.TrimSuffix(last, name)
		} else if flag.TakesValue() && value == "" {
			return flagValues[name], ""
		}
	}
	if cmd.Args().Present() {
		return nil, ""
	}
	return arguments, ""
}

func offerFlags(cmd *cli.Command) completer {
	return func(context.Context, *invocation) (o offer) {
		for _, f := range flagsOf(cmd) {
			o.add(f.Names()[0], strings.ReplaceAll(f.(cli.DocGenerationFlag).GetUsage(), "`", ""))
		}
		return o
	}
}
