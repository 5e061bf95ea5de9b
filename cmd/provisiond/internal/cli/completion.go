// This file has the command completion, and answers the scripts that it prints.
//
// The scripts know no command and no flag. At each Tab they run
//
//	provisiond __complete LINE-UP-TO-THE-CURSOR WHOLE-LINE
//
// The first line of the answer is an offerKind. Each further line has a word, a tab and a description. Users save
// the scripts and keep them through upgrades, so this exchange must not change.

package cli

import (
	"cmp"
	"context"
	"embed"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
)

const completionRequest = "__complete"

// completionTimeout is how long a service that hangs may block the user's prompt.
const completionTimeout = time.Second

var (
	shells = []string{"bash", "zsh", "fish"}

	//go:embed completions
	completionScripts embed.FS

	// plainWord matches the words that need no quotes in any shell, and cannot be taken for a flag. No others are
	// offered, because some names come from a provider or a job system, and bash puts them on the line as they are.
	plainWord = regexp.MustCompile(`^[\w/][\w./-]*$`)
)

// offerKind says whether the shell gets a list of words, or has to complete a path itself.
type offerKind string

const (
	listedWords    offerKind = "words"
	fileNames      offerKind = "files"
	directoryNames offerKind = "directories"
)

// offer is what may stand at one place of a command line. The zero value is an empty list.
type offer struct {
	kind       offerKind
	candidates []candidate
}

type candidate struct{ word, description string }

func (o *offer) add(word, description string) {
	o.candidates = append(o.candidates, candidate{word, description})
}

func showCompletionScript(_ context.Context, in *invocation) error {
	if !slices.Contains(shells, in.argument) {
		return fmt.Errorf("there is no completion for %q; choose %s", in.argument, oneOf(shells))
	}
	script, err := completionScripts.ReadFile("completions/provisiond." + in.argument)
	if err != nil {
		return err
	}
	_, err = in.out.Write(script)
	return err
}

func answerShell(out io.Writer, examples fs.FS, toCursor, wholeLine string) {
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	complete(ctx, examples, toCursor, wholeLine).print(out)
}

func (o offer) print(out io.Writer) {
	fmt.Fprintln(out, cmp.Or(o.kind, listedWords))
	for _, c := range o.candidates {
		fmt.Fprintf(out, "%s\t%s\n", c.word, display.OneLine(c.description))
	}
}

// complete returns what may replace the word at the cursor.
func complete(ctx context.Context, examples fs.FS, toCursor, wholeLine string) offer {
	args, endsInRedirection := shellArgs(toCursor)
	if endsInRedirection {
		return offer{kind: fileNames}
	} else if len(args) == 0 {
		return offer{}
	}
	p, typed := scan(args[:len(args)-1]), args[len(args)-1]
	offers, prefix := p.completerFor(typed)
	if offers == nil {
		return offer{}
	}
	allArgs, _ := shellArgs(wholeLine)
	path := cmp.Or(scan(allArgs).in.path, p.in.path, defaultFile(p.word(0))) // -config may follow the cursor
	all := offers(ctx, &invocation{path: path, examples: examples})

	matches, seen := offer{kind: all.kind}, make(map[string]bool)
	for _, c := range all.candidates {
		if word := prefix + c.word; strings.HasPrefix(word, typed) && plainWord.MatchString(c.word) && !seen[word] {
			seen[word] = true
			matches.add(word, c.description)
		}
	}
	return matches
}

// completerFor returns the completer for the next argument, or nil. prefix goes before each of its words.
func (p *parser) completerFor(typed string) (offers completer, prefix string) {
	switch {
	case p.pending != nil:
		return flagValues[valueName(p.pending)], ""
	case strings.HasPrefix(typed, "-") && !p.escaped:
		name, value, hasValue := splitFlag(typed)
		if !hasValue {
			return p.offerFlags, strings.TrimSuffix(typed, name)
		} else if f := p.flags.Lookup(name); f != nil {
			return flagValues[valueName(f)], strings.TrimSuffix(typed, value)
		}
	case len(p.words) == 0:
		return offerCommands, ""
	case len(p.words) == 1 && p.command != nil:
		return p.command.offers, ""
	}
	return nil, ""
}

func (p *parser) offerFlags(context.Context, *invocation) (o offer) {
	p.flags.VisitAll(func(f *flag.Flag) {
		_, usage := flag.UnquoteUsage(f)
		o.add(f.Name, usage)
	})
	o.add("help", "explain the command, with examples")
	return o
}
