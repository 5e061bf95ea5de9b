// Package cli is the command line of a fleet program. It runs the commands of the
// program, and implements plan, status, explain and resume.
package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"unicode"
)

// Exit statuses.
const (
	ExitOK     = 0
	ExitFailed = 1
	ExitUsage  = 2
)

// ErrUsage is returned by a command that has printed why its arguments are
// invalid.
var ErrUsage = errors.New("wrong usage")

// Program is a program with several commands.
type Program struct {
	Name     string
	Usage    string // the help text
	Dir      string // default of the flag -dir
	Commands map[string]func(c *Command, args []string) error
}

// Command is one run of a command.
type Command struct {
	Flags      *flag.FlagSet
	Dir        string // directory of the fleet
	Out, Errs  io.Writer
	Interrupts <-chan os.Signal

	program string
}

// Main runs the command in os.Args and returns the exit status.
func (p Program) Main() int {
	interrupts := make(chan os.Signal, 2)
	signal.Notify(interrupts, os.Interrupt, syscall.SIGTERM)
	return p.Run(os.Args[1:], os.Stdout, os.Stderr, interrupts)
}

// Run runs the command args[0] and returns the exit status.
func (p Program) Run(args []string, out, errs io.Writer, interrupts <-chan os.Signal) int {
	name := ""
	if len(args) > 0 {
		name = args[0]
	}
	do := p.Commands[name]
	if do == nil {
		fmt.Fprint(errs, p.Usage)
		if name == "help" || name == "-h" || name == "-help" || name == "--help" {
			return ExitOK
		}
		return ExitUsage
	}
	c := &Command{Flags: flag.NewFlagSet(p.Name+" "+name, flag.ContinueOnError), Out: out, Errs: errs, Interrupts: interrupts, program: p.Name}
	c.Flags.SetOutput(errs)
	c.Flags.StringVar(&c.Dir, "dir", p.Dir, "the directory of the fleet")
	switch err := do(c, args[1:]); {
	case err == nil, errors.Is(err, flag.ErrHelp):
		return ExitOK
	case errors.Is(err, ErrUsage):
		return ExitUsage
	default:
		fmt.Fprintln(errs, Printable(err.Error()))
		return ExitFailed
	}
}

// Parse parses flags and n arguments. Flags may stand before or after
// arguments.
func (c *Command) Parse(args []string, n int) ([]string, error) {
	var rest []string
	for {
		if err := c.Flags.Parse(args); err != nil {
			if errors.Is(err, flag.ErrHelp) {
				return nil, err
			}
			return nil, ErrUsage
		}
		if args = c.Flags.Args(); len(args) == 0 {
			break
		}
		rest, args = append(rest, args[0]), args[1:]
	}
	if len(rest) != n {
		fmt.Fprintf(c.Errs, "%s: %d arguments, must be %d\n", c.Flags.Name(), len(rest), n)
		c.Flags.Usage()
		return nil, ErrUsage
	}
	return rest, nil
}

// Context returns a context that is canceled by the first interrupt.
func (c *Command) Context() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(context.Background())
	go func() {
		select {
		case s := <-c.Interrupts:
			cancel(fmt.Errorf("%s: %v", c.program, s))
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(nil) }
}

// Printf prints a line, with [Printable].
func (c *Command) Printf(format string, args ...any) {
	fmt.Fprintln(c.Out, Printable(fmt.Sprintf(format, args...)))
}

// Printable escapes a text from outside, such as an error of a machine. Control
// characters could move the cursor or change colors.
func Printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if r == '\n' || unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			fmt.Fprintf(&b, `\u%04x`, r)
		}
	}
	return b.String()
}
