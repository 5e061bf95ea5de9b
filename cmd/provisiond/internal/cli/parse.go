// This file reads a command line.
//
// Flags are written as for package flag, but may stand before, between and after the words. "--" protects only the
// next word, so "logs -- web -f" follows the log. Scripts may rely on that, and the usual libraries read it differently.

package cli

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"strings"
)

var errNoCommand = errors.New("a command is missing")

// usageError is a mistake in the flags or the argument of a known command.
type usageError struct {
	error
	command *command
}

// unknownFlagError has the name of the flag, without dashes.
type unknownFlagError string

func (e unknownFlagError) Error() string { return "flag provided but not defined: -" + string(e) }

// parser takes one argument at a time, and goes on after a mistake. So it can also say what may follow in a line
// that is only half typed.
type parser struct {
	in      *invocation
	flags   *flag.FlagSet // the shared ones, and those of the command once that is read
	words   []string      // the arguments that are neither flags nor their values
	command *command      // nil if the first word is missing or unknown

	err         error // the first mistake in a flag, or flag.ErrHelp
	failedEarly bool  // err comes before the first word, which may then be the value of a mistyped flag

	pending *flag.Flag // the next argument is its value
	escaped bool       // the next argument is a word, even if it begins with a dash
}

func sharedFlags(f *flag.FlagSet, in *invocation) {
	f.StringVar(&in.path, "config", "", "use this `FILE` instead of "+localFile)
	f.BoolVar(&in.version, "version", false, "only print the version")
	in.log.addFlags(f)
}

func scan(args []string) *parser {
	p := &parser{in: new(invocation), flags: new(flag.FlagSet)}
	sharedFlags(p.flags, p.in)
	for _, arg := range args {
		if err := p.take(arg); err != nil && p.err == nil {
			p.err, p.failedEarly = err, len(p.words) == 0
		}
	}
	return p
}

func (p *parser) take(arg string) error {
	pending, escaped := p.pending, p.escaped
	p.pending, p.escaped = nil, false
	switch {
	case pending != nil:
		return setFlag(pending, arg)
	case escaped, arg == "-", !strings.HasPrefix(arg, "-"):
		p.takeWord(arg)
	case arg == "--":
		p.escaped = true
	default:
		return p.takeFlag(arg)
	}
	return nil
}

func (p *parser) takeWord(word string) {
	if p.words = append(p.words, word); len(p.words) > 1 {
		return
	}
	if word == "usage" {
		word = "help"
	}
	if p.command = findCommand(word); p.command != nil && p.command.flags != nil {
		p.command.flags(p.flags, p.in)
	}
}

func (p *parser) takeFlag(arg string) error {
	name, value, hasValue := splitFlag(arg)
	switch f := p.flags.Lookup(name); {
	case name == "h", name == "help":
		return flag.ErrHelp
	case f == nil:
		return unknownFlagError(name)
	case hasValue:
		return setFlag(f, value)
	case valueName(f) == "":
		return setFlag(f, "true")
	default:
		p.pending = f
		return nil
	}
}

// splitFlag takes "-name", "--name" or "-name=value" apart.
func splitFlag(arg string) (name, value string, hasValue bool) {
	return strings.Cut(strings.TrimPrefix(arg[1:], "-"), "=")
}

// valueName returns a word such as FILE, or "" for a boolean flag.
func valueName(f *flag.Flag) string {
	name, _ := flag.UnquoteUsage(f)
	return name
}

func setFlag(f *flag.Flag, value string) error {
	err := f.Value.Set(value)
	if err == nil {
		return nil
	}
	switch valueName(f) { // package flag says only "parse error"
	case "":
		err = errors.New("write true or false, or leave the value out")
	case "DURATION":
		err = errors.New("write a number with a unit, such as 90s, 15m or 2h")
	}
	return fmt.Errorf("invalid value %q for flag -%s: %w", value, f.Name, err)
}

// word returns "" if the line has too few.
func (p *parser) word(i int) string {
	if i < len(p.words) {
		return p.words[i]
	}
	return ""
}

// parseArgs reads a whole line. The flags -h and -version become the commands help and version.
func parseArgs(args []string) (*invocation, error) {
	p := scan(args)
	if p.err == nil && p.pending != nil {
		p.err = fmt.Errorf("flag needs an argument: -%s", p.pending.Name)
	}
	switch {
	case errors.Is(p.err, flag.ErrHelp):
		return &invocation{command: "help", argument: p.word(0)}, nil
	case p.err != nil:
		return nil, p.explain(p.err)
	case p.in.version:
		p.in.command = "version"
	case p.command == nil:
		return nil, p.explain(errNoCommand)
	case p.command.name == "help":
		return &invocation{command: "help", argument: p.word(1)}, nil
	default:
		if err := p.command.checkArguments(p.words[1:]); err != nil {
			return nil, p.explain(fmt.Errorf("%w%s", err, p.fileHint()))
		}
		p.in.command, p.in.argument = p.command.name, p.word(1)
	}
	if p.in.path == "" {
		p.in.path = defaultFile(p.in.command)
	}
	var err error
	p.in.path, err = filepath.Abs(p.in.path)
	return p.in, err
}

// explain adds what the whole line says about a mistake. A mistyped command comes first, because it makes its flags unknown too.
func (p *parser) explain(err error) error {
	if name, is := errors.AsType[unknownFlagError](err); is {
		err = fmt.Errorf("%w%s", err, cmp.Or(p.fileHint(), p.flagHint(string(name))))
	}
	switch {
	case p.command != nil:
		return &usageError{err, p.command}
	case len(p.words) == 0, p.failedEarly:
		return err
	}
	return unknownCommand(p.words[0])
}

func (c *command) checkArguments(words []string) error {
	isRequired := c.argument != "" && !c.optional
	switch {
	case c.argument == "" && len(words) > 0:
		return fmt.Errorf("%s takes no argument, but got %q", c.name, words[0])
	case c.optional && len(words) > 1:
		return fmt.Errorf("%s takes at most one %s", c.name, c.argument)
	case isRequired && len(words) != 1:
		return fmt.Errorf("%s needs one %s", c.name, c.argument)
	}
	return nil
}
