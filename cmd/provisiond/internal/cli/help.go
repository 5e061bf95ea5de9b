// This file has the command help, and the short form of it that follows a mistake.

package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
)

// showHelp succeeds even for an unknown command, because a request for help has the exit status 0 in every release.
func showHelp(ctx context.Context, in *invocation) error {
	if c := findCommand(in.argument); c != nil {
		c.printHelp(ctx, in)
		return nil
	}
	printOverview(in.out)
	if in.argument != "" {
		fmt.Fprintf(os.Stderr, "\nprovisiond: %v\n", unknownCommand(in.argument))
	}
	return nil
}

func printOverview(out io.Writer) {
	fmt.Fprintln(out, "usage: provisiond COMMAND [-config FILE]")
	for _, s := range sections() {
		fmt.Fprintf(out, "\n%s:\n", s.title)
		for _, c := range s.commands {
			fmt.Fprintf(out, "  %-18s%s\n", c.name+c.argumentSyntax(), c.summary)
		}
	}
	fmt.Fprintf(out, "\nThe file is ./%s, or else %s.\n", localFile, systemFile)
	fmt.Fprintln(out, `Run "provisiond COMMAND -h" for the flags of a command, and for examples.`)
}

func (c *command) printHelp(ctx context.Context, in *invocation) {
	out := in.out
	fmt.Fprintf(out, "%s\n\n%s\n", c.synopsis(), c.about)
	if c.listsOffers {
		fmt.Fprintf(out, "\n%s is one of:\n", c.argument)
		for _, value := range c.offers(ctx, in).candidates {
			fmt.Fprintln(out, " ", value.word)
		}
	}
	var examples []helpRow
	for _, e := range c.examples {
		examples = append(examples, helpRow{"provisiond " + e.line, "# " + e.purpose})
	}
	printHelpRows(out, "Examples", examples)
	printHelpRows(out, "Flags", flagRows(listFlags(c.flags)))
	printHelpRows(out, "Flags of every command", flagRows(listFlags(sharedFlags)))
}

// printMisuse prints an error of parseArgs, and where to read more.
func printMisuse(out io.Writer, err error) {
	fmt.Fprintln(out, "provisiond:", display.Printable(err.Error()))
	if misuse, is := errors.AsType[*usageError](err); is {
		fmt.Fprintf(out, "%s\nRun \"provisiond %s -h\" for details and examples.\n", misuse.command.synopsis(), misuse.command.name)
	} else if errors.Is(err, errNoCommand) {
		fmt.Fprintln(out)
		printOverview(out)
	} else {
		fmt.Fprintln(out, `Run "provisiond help" for a list of the commands.`)
	}
}

func (c *command) synopsis() string {
	text := "usage: provisiond " + c.name
	for _, row := range flagRows(listFlags(c.flags)) {
		text += " [" + row.term + "]"
	}
	return text + c.argumentSyntax()
}

// argumentSyntax begins with a space, unless it is empty.
func (c *command) argumentSyntax() string {
	switch name := strings.ReplaceAll(c.argument, " or ", "|"); {
	case name == "":
		return ""
	case c.optional:
		return " [" + name + "]"
	default:
		return " " + name
	}
}

// listFlags returns the flags that a function defines, in alphabetical order. define may be nil.
func listFlags(define func(*flag.FlagSet, *invocation)) (all []*flag.Flag) {
	var set flag.FlagSet
	if define != nil {
		define(&set, new(invocation))
	}
	set.VisitAll(func(f *flag.Flag) { all = append(all, f) })
	return all
}

type helpRow struct{ term, text string }

func flagRows(flags []*flag.Flag) (rows []helpRow) {
	for _, f := range flags {
		value, usage := flag.UnquoteUsage(f)
		rows = append(rows, helpRow{strings.TrimSpace("-" + f.Name + " " + value), usage})
	}
	return rows
}

func printHelpRows(out io.Writer, title string, rows []helpRow) {
	if len(rows) == 0 {
		return
	}
	width := 0
	for _, row := range rows {
		width = max(width, len(row.term))
	}
	fmt.Fprintf(out, "\n%s:\n", title)
	for _, row := range rows {
		fmt.Fprintf(out, "  %-*s  %s\n", width, row.term, row.text)
	}
}
