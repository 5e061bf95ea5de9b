// Package cli has the commands of provisiond. It reads the command line, calls the package that does the work, and
// prints the result.
//
// A new command gets a file of its own, and a row in the table of commands.go, from which its help and its completion are
// generated. Nothing here runs a controller, and no other package knows a flag.
package cli

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/signal"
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
	if len(os.Args) == 4 && os.Args[1] == completionRequest {
		answerShell(os.Stdout, examples, os.Args[2], os.Args[3])
		return
	}
	in, err := parseArgs(os.Args[1:])
	if err != nil {
		printMisuse(os.Stderr, err)
		os.Exit(statusOfMisuse(os.Args[1:]))
	}
	in.in, in.out, in.examples = os.Stdin, os.Stdout, examples
	in.log.apply(os.Stderr)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	if err := findCommand(in.command).run(ctx, in); err != nil {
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

func defaultFile(command string) string {
	_, localErr := os.Stat(localFile)
	if _, err := os.Stat(systemFile); localErr == nil || err != nil || command == "init" {
		return localFile
	}
	return systemFile
}
