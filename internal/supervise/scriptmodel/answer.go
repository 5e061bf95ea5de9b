// This file reads the lines of shell that the service sends.

package scriptmodel

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Answer has the variables that an answer sets.
type Answer map[string]string

// Read returns the assignments of a text, each of which begins a line. It ignores all other lines.
func Read(text string) Answer {
	all := make(Answer)
	all.read(text)
	return all
}

func (a Answer) read(text string) {
	for text != "" {
		text = strings.TrimPrefix(text, "export ")
		line, rest, _ := strings.Cut(text, "\n")
		if name, value, isAssignment := strings.Cut(line, "="); strings.HasPrefix(value, "'") {
			a[name], rest = unquote(text[len(name+"="):])
		} else if isAssignment {
			a[name] = value
		}
		text = rest
	}
}

// unquote reads the result of shell.Quote at the beginning of a text. It may have several lines.
func unquote(text string) (word, rest string) {
	word, rest, _ = strings.Cut(strings.TrimPrefix(text, "'"), "'")
	if after, goesOn := strings.CutPrefix(rest, `\'`); goesOn {
		more, rest := unquote(after)
		return word + "'" + more, rest
	}
	return word, rest
}

// Has reports whether a variable is set, and not empty.
func (a Answer) Has(name string) bool { return a[name] != "" }

// number returns 0 for a variable that is not set. It panics if the service has sent something other than a number.
func (a Answer) number(name string) int {
	if !a.Has(name) {
		return 0
	}
	n, err := strconv.Atoi(a[name])
	if err != nil {
		panic(fmt.Sprintf("scriptmodel: %s: %v", name, err))
	}
	return n
}

// Seconds returns a variable as a duration, or otherwise if it is not set.
func (a Answer) Seconds(name string, otherwise time.Duration) time.Duration {
	if !a.Has(name) {
		return otherwise
	}
	return time.Duration(a.number(name)) * time.Second
}
