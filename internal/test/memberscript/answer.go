// This file reads the lines of shell that the service sends.

package memberscript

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
	for text != "" {
		text = strings.TrimPrefix(text, "export ")
		line, rest, _ := strings.Cut(text, "\n")
		if name, value, isAssignment := strings.Cut(line, "="); strings.HasPrefix(value, "'") {
			all[name], rest = unquote(text[len(name+"="):])
		} else if isAssignment {
			all[name] = value
		}
		text = rest
	}
	return all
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

func (a Answer) has(name string) bool { return a[name] != "" }

// number returns 0 for a variable that is not set. It panics if the service has sent something other than a number.
func (a Answer) number(name string) int {
	if !a.has(name) {
		return 0
	}
	n, err := strconv.Atoi(a[name])
	if err != nil {
		panic(fmt.Sprintf("memberscript: %s: %v", name, err))
	}
	return n
}

func (a Answer) seconds(name string, otherwise time.Duration) time.Duration {
	if !a.has(name) {
		return otherwise
	}
	return time.Duration(a.number(name)) * time.Second
}
