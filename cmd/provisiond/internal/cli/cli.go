// Package cli has the commands of provisiond. It reads the command line, calls the package that does the work, and
// prints the result.
//
// A new command gets a file of its own, and a row in the table and in the usage of commands.go. Nothing here runs a
// controller, and no other package knows a flag.
package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
)

const (
	localFile  = "provisiond.yaml"
	systemFile = config.SystemFile
)

// invocation is a command line.
type invocation struct {
	command, argument string
	path              string // of the file; absolute
	rent              string
	timeout           time.Duration
	json, all         bool
	yes, force        bool
	check, version    bool
	strict, follow    bool
	untilDone, retry  bool
	together          bool
	log               logSettings

	in       io.Reader
	out      io.Writer
	examples fs.FS
}

// Main runs the command of [os.Args], and exits unless it has succeeded. examples has the directory of that name.
func Main(examples fs.FS) {
	in, err := parseArgs(os.Args[1:])
	switch {
	case errors.Is(err, flag.ErrHelp):
		fmt.Print(usage)
		return
	case err != nil:
		fmt.Fprintf(os.Stderr, "provisiond: %v\n\n%s", err, usage)
		os.Exit(statusOfMisuse(os.Args[1:]))
	}
	in.in, in.out, in.examples = os.Stdin, os.Stdout, examples
	in.log.apply(os.Stderr)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	if err := commands[in.command].run(ctx, in); err != nil {
		in.log.printFailure(err)
		os.Exit(in.statusOf(err))
	}
}

// statusOf returns the exit status for an error. The commands that pass on the status of a task have one of their own
// for all other errors, so that a script can tell the two apart.
func (in *invocation) statusOf(err error) int {
	if failure, is := errors.AsType[*progress.Failure](err); is {
		return failure.Status
	} else if in.command == "wait" || in.untilDone {
		return progress.NoResult
	}
	return 1
}

// statusOfMisuse is statusOf for a command line that cannot be parsed.
func statusOfMisuse(args []string) int {
	if slices.ContainsFunc(args, func(arg string) bool { return arg == "wait" || strings.TrimLeft(arg, "-") == "until-done" }) {
		return progress.NoResult
	}
	return 2
}

// parseArgs takes the flags before, between and after the words.
func parseArgs(args []string) (*invocation, error) {
	in := &invocation{}
	flags := flag.NewFlagSet("provisiond", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&in.path, "config", "", "")
	flags.BoolVar(&in.version, "version", false, "")
	in.log.addFlags(flags)
	var words []string
	for {
		if err := flags.Parse(args); err != nil {
			return nil, err
		}
		if flags.NArg() == 0 {
			break
		}
		words, args = append(words, flags.Arg(0)), flags.Args()[1:]
		if own := commands[words[0]].flags; own != nil && len(words) == 1 {
			own(flags, in)
		}
	}
	if in.version {
		words = []string{"version"}
	}
	if len(words) == 0 {
		return nil, errors.New("a command is missing")
	}
	c, known := commands[words[0]]
	switch {
	case slices.Contains([]string{"help", "usage"}, words[0]):
		return nil, flag.ErrHelp
	case !known:
		return nil, fmt.Errorf("there is no command %q", words[0])
	case c.argument == "" && len(words) > 1:
		return nil, fmt.Errorf("%s takes no argument, but got %q", words[0], words[1])
	case c.optional && len(words) > 2:
		return nil, fmt.Errorf("%s takes at most one %s", words[0], c.argument)
	case c.optional && len(words) == 1:
	case c.argument != "" && len(words) != 2:
		return nil, fmt.Errorf("%s needs one %s", words[0], c.argument)
	case c.argument != "":
		in.argument = words[1]
	}
	in.command = words[0]
	if in.path == "" {
		in.path = defaultFile(in.command)
	}
	var err error
	in.path, err = filepath.Abs(in.path)
	return in, err
}

func defaultFile(command string) string {
	_, localErr := os.Stat(localFile)
	if _, err := os.Stat(systemFile); localErr == nil || err != nil || command == "init" {
		return localFile
	}
	return systemFile
}
