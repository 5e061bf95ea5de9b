// This file suggests what a mistyped command or flag was meant to be.

package cli

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

func unknownCommand(typed string) error {
	if slices.Contains([]string{"rollback", "revert", "undo"}, typed) {
		return fmt.Errorf(`there is no command %q; to go back, undo the edit, then run "provisiond reload GROUP"`, typed)
	}
	if slices.Contains([]string{"ssh", "exec", "shell"}, typed) {
		return fmt.Errorf(`there is no command %q; "provisiond status" has the address of each machine for your own ssh, and "provisiond logs" its output`, typed)
	}
	var names, meant []string
	for _, c := range allCommands() {
		names = append(names, c.name)
		if slices.Contains(c.synonyms, typed) {
			meant = append(meant, c.name)
		}
	}
	if meant == nil {
		meant = similar(typed, names)
	}
	return fmt.Errorf("there is no command %q%s", typed, didYouMean("", meant))
}

// fileHint returns the end of the message about a line that names a YAML file without -config, or "".
func (p *parser) fileHint() string {
	isYAML := func(word string) bool { return strings.HasSuffix(word, ".yaml") || strings.HasSuffix(word, ".yml") }
	if i := slices.IndexFunc(p.words, isYAML); i >= 0 && p.in.path == "" {
		return didYouMean("-config ", p.words[i:i+1])
	}
	return ""
}

// flagHint returns the end of the message about an unknown flag, or "".
func (p *parser) flagHint(typed string) string {
	names := []string{"help"}
	p.flags.VisitAll(func(f *flag.Flag) { names = append(names, f.Name) })
	var owners []string
	for _, c := range allCommands() {
		if slices.ContainsFunc(listFlags(c.flags), func(f *flag.Flag) bool { return f.Name == typed }) {
			owners = append(owners, c.name)
		}
	}
	switch meant := similar(typed, names); {
	case slices.Contains(names, typed):
		return "; write it after the command"
	case meant != nil:
		return didYouMean("-", meant)
	case owners != nil:
		return "; it goes after the command " + oneOf(owners)
	}
	return ""
}

// similar returns the names that are one typing error away. If there are none, it returns those that begin with
// the typed word, as "yes" for "y", or that abbreviate it, as "f" for "follow".
func similar(typed string, names []string) []string {
	if typed = strings.ToLower(typed); typed == "" {
		return nil
	}
	var mistyped, abbreviated []string
	for _, name := range names {
		if len(name) > 1 && isWithinOneEdit(typed, name) { // any letter is one edit away from any other
			mistyped = append(mistyped, name)
		} else if strings.HasPrefix(name, typed) || strings.HasPrefix(typed, name) {
			abbreviated = append(abbreviated, name)
		}
	}
	if mistyped != nil {
		return mistyped
	}
	return abbreviated
}

// isWithinOneEdit reports whether at most one letter is added, missing, wrong, or swapped with its neighbor.
func isWithinOneEdit(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	isSwap := len(a) == 2 && b == a[1:]+a[:1]
	return isSwap || max(len(a), len(b)) <= 1
}

func didYouMean(prefix string, names []string) string {
	if len(names) == 0 {
		return ""
	}
	var quoted []string
	for _, name := range names {
		quoted = append(quoted, strconv.Quote(prefix+name))
	}
	return "; did you mean " + oneOf(quoted) + "?"
}

// oneOf joins one or more words, as in "a, b or c".
func oneOf(words []string) string {
	last := len(words) - 1
	if last == 0 {
		return words[0]
	}
	return strings.Join(words[:last], ", ") + " or " + words[last]
}
