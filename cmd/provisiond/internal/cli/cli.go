// Package cli has the commands of provisiond. It reads the command line with github.com/urfave/cli, calls the package
// that does the work, and prints the result.
//
// A new command gets a file of its own, and an entry in commands.go, from which its help and its completion are
// generated. Nothing here runs a controller, and no other package knows a flag.
package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
	"github.com/swactor/provisioning/cmd/provisiond/internal/version"
	"github.com/urfave/cli/v3"
)

const (
	localFile  = "provisiond.yaml"
	systemFile = config.SystemFile
)

// The library keeps these settings in variables. They are only written here, so invocations may run in parallel.
func init() {
	// The library's own flag has the alias -v, with which "provisiond -v run" would succeed without running.
	cli.VersionFlag = &cli.BoolFlag{Name: "version", Usage: "only print the version", Local: true}
	cli.VersionPrinter = func(root *cli.Command) { fmt.Fprint(root.Writer, version.Details()) }
	// The help writes a flag with one dash, as the manual and the messages do.
	cli.FlagNamePrefixer = func(names []string, value string) string {
		return strings.TrimSpace("-" + strings.Join(names, ", -") + " " + value)
	}
}

// invocation is a command line.
type invocation struct {
	command, argument string
	path              string // of the file; absolute
	rent              string
	timeout           time.Duration
	json, all         bool
	yes, force        bool
	check             bool
	strict, follow    bool
	untilDone, retry  bool
	together          bool
	log               logSettings

	args        []string     // as they were typed, without the name of the program
	root        *cli.Command // reads args into the fields above
	in          io.Reader
	out, errOut io.Writer
	examples    fs.FS
}

// Main runs the command of [os.Args], and exits unless it has succeeded. examples has the directory of that name.
func Main(examples fs.FS) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	if status := newInvocation(os.Args[1:], examples, os.Stdin, os.Stdout, os.Stderr).run(ctx); status != 0 {
		os.Exit(status)
	}
}

func newInvocation(args []string, examples fs.FS, stdin io.Reader, stdout, stderr io.Writer) *invocation {
	in := &invocation{args: args, examples: examples, in: stdin, out: stdout, errOut: stderr, log: logSettings{format: textLog}}
	in.root = &cli.Command{
		Name:      "provisiond",
		Usage:     "rent and maintain the machines that a YAML file describes",
		UsageText: "provisiond COMMAND [options]",
		Description: "The file is ./" + localFile + ", or else " + systemFile + ".\n" +
			`Run "provisiond COMMAND -h" for the flags of a command, and for examples.`,
		Version:   version.Line(),
		Flags:     in.sharedFlags(),
		Commands:  in.commands(),
		Writer:    stdout,
		ErrWriter: stderr,

		// The library would add its command help below each of ours, where it would hide a group called "help" or "h".
		HideHelpCommand: true,
		ArgValidator:    in.checkWords,
		OnUsageError:    in.explainUsageError,
		Before:          in.findFile,
		Action:          refuseMissingCommand,
		ExitErrHandler:  func(context.Context, *cli.Command, error) {}, // the default one would end the process

		ShellComplete:                   in.completion(offerCommands),
		ConfigureShellCompletionCommand: configureCompletionCommand,
	}
	for _, c := range in.root.Commands {
		if c.ShellComplete == nil {
			c.ShellComplete = in.completion(nil)
		}
	}
	return in
}

// run reads the command line, carries it out, and returns the exit status.
func (in *invocation) run(ctx context.Context) int {
	err := in.root.Run(ctx, append([]string{in.root.Name}, in.args...))
	if err == nil {
		return 0
	}
	if misuse, is := errors.AsType[*usageError](err); is {
		in.printMisuse(misuse)
		return statusOfMisuse(in.args)
	}
	in.log.printFailure(in.errOut, err)
	return in.statusOf(err)
}

// findFile runs once the whole line is read, before the action of a command or its completion.
func (in *invocation) findFile(ctx context.Context, root *cli.Command) (_ context.Context, err error) {
	in.command = root.Args().First()
	in.path, err = filepath.Abs(cmp.Or(in.path, defaultFile(in.command)))
	return ctx, err
}

// action adapts the function of a command to the library.
func (in *invocation) action(run func(context.Context, *invocation) error) cli.ActionFunc {
	return func(ctx context.Context, _ *cli.Command) error {
		in.log.apply(in.errOut)
		return run(ctx, in)
	}
}

// showHelp succeeds even for an unknown command, as the flag -h does.
func (in *invocation) showHelp(ctx context.Context, _ *cli.Command) error {
	if in.root.Command(in.argument) != nil {
		return cli.ShowCommandHelp(ctx, in.root, in.argument)
	}
	err := cli.ShowRootCommandHelp(in.root)
	if in.argument != "" {
		fmt.Fprintf(in.errOut, "\nprovisiond: %v\n", in.unknownCommand(in.argument))
	}
	return err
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

func defaultFile(command string) string {
	_, localErr := os.Stat(localFile)
	if _, err := os.Stat(systemFile); localErr == nil || err != nil || command == "init" {
		return localFile
	}
	return systemFile
}
