// This file checks a BootSpec and turns its start command into a script.

package sshboot

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
)

// Linux starts no program with a longer argument or variable (MAX_ARG_STRLEN), or with
// more of them (ARG_MAX with the default stack).
const (
	maxString  = 128<<10 - 1
	maxStrings = 2 << 20
)

var variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// ValidateGroup returns the faults of a group whose agents could not be started,
// and those that the provider finds if it is a [provisioning.GroupValidator].
func (b *Backend) ValidateGroup(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
	var faults Faults
	boot := group.Boot
	if _, inspects := b.provider.(Inspector); boot.StartSwactorCommand != "" || !inspects { // see Machine.Command
		problem := startCommand(boot.StartSwactorCommand).problem(boot.Args)
		faults.Check(problem != "", "boot.startSwactorCommand", problem)
	}
	total := 0
	for i, argument := range boot.Args {
		total += len(argument)
		faults.Check(len(argument) > maxString, "boot.args", fmt.Sprintf("argument %d must be shorter than 128 KiB", i+1))
	}
	for _, name := range slices.Sorted(maps.Keys(boot.Env)) {
		faults.Check(!variableName.MatchString(name), "boot.env", fmt.Sprintf("%q is not a valid name of a variable", name))
		size := len(name) + len("=") + len(boot.Env[name])
		total += size
		faults.Check(size > maxString, "boot.env", fmt.Sprintf("%q must be shorter than 128 KiB", name))
	}
	faults.Check(total > maxStrings, "boot.env", "must be shorter than 2 MiB, together with boot.args")
	texts := slices.Concat([]string{boot.StartSwactorCommand, group.Shape.Image}, boot.VerifyCommands, boot.Args, boot.StdoutSources, boot.StderrSources,
		slices.Collect(maps.Values(boot.Env)), slices.Collect(maps.Values(group.Shape.ProviderLabels)))
	faults.Check(slices.ContainsFunc(texts, func(s string) bool { return strings.ContainsRune(s, 0) }), "boot", "must not contain a NUL byte")
	faults.Check(len(boot.Mounts) > 0, "boot.mounts", "is not supported")
	faults.Check(len(boot.StdoutSources)+len(boot.StderrSources) > maxSources,
		"boot.stdoutSources", fmt.Sprintf("must name at most %d files, together with boot.stderrSources", maxSources))
	if validator, ok := b.provider.(provisioning.GroupValidator); ok {
		faults = append(faults, validator.ValidateGroup(group)...)
	}
	return faults
}

// startCommand is shell text that runs the agent in the foreground.
type startCommand string

var (
	quotedOrComment = regexp.MustCompile(`(?s)'[^']*'|"(\\.|[^"\\])*"|\\.|(^|[\s;])#[^\n]*`)
	// These match an outline.
	compound    = regexp.MustCompile(`[;|(#\n]|[^<>]&|^(\w+=|(exec|eval|command|\.|!)\s)`)
	nested      = regexp.MustCompile("<<|\\$[({]|`") // quotes have other rules in there
	unfinished  = regexp.MustCompile(`['"]|(\\|&&|\|)$`)
	takesNoArgs = regexp.MustCompile(`(?s)([;#]|[;\n]\s*(done|fi|esac|}))$|^[^$]*\)$|<<.*\n\s*\w+$`)
)

// outline returns the command with "%" for each quoted text and "#" for each comment.
func (c startCommand) outline() string {
	return quotedOrComment.ReplaceAllStringFunc(strings.TrimSpace(string(c)), func(text string) string {
		if strings.ContainsAny(text[:1], `'"\`) {
			return "%"
		}
		return "#"
	})
}

// problem returns why the command cannot start an agent with these arguments, or "". It
// finds common mistakes. The shell of the machine reports the others.
func (c startCommand) problem(args []string) string {
	outline := c.outline()
	code := strings.TrimRight(outline, "# \t\n")
	switch {
	case code == "" && len(args) == 0: // otherwise the first argument is the program
		return "is required"
	case unfinished.MatchString(code) && !nested.MatchString(string(c)):
		return "has an open quote or ends in an operator"
	case strings.HasSuffix(code, "&"):
		return `must run the agent in the foreground, without "&"`
	case len(args) > 0 && takesNoArgs.MatchString(outline):
		return "must end with the command that gets boot.args"
	}
	return ""
}

// script returns the command with its arguments. A simple command replaces its shell.
func (c startCommand) script(args []string) string {
	script := strings.TrimSpace(string(c))
	if !compound.MatchString(c.outline()) {
		script = "exec " + script
	}
	for _, argument := range args {
		script += " " + remote.Quote(argument)
	}
	return script
}
