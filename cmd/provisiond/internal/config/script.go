// This file reads a command that is written as a text. Its words enter specs and digests, so they must never change.

package config

import (
	"regexp"
	"slices"
	"strings"
)

// words are a program and its arguments. The file has them as a list, or as a text for sh.
type words []string

func (words) schema() *schema {
	return &schema{Types: jsonTypes{jsonString, jsonArray}, Items: &schema{Types: verbatim}}
}

// The parts of a simple command of sh. What they do not match keeps its shell, which is always safe.
const (
	shSubstitution = `\$\(\([^()'"]*\)\)|\$\((?:[^()'"\\#]|'[^']*'|"[^"(\\]*")*\)`
	shQuoted       = `'[^']*'|"(?:[^"\\$\x60]|\\.|\$[\w{@*#?]|` + shSubstitution + `)*"`
	shPart         = `(?:[^\s;&|()'"\\#\x60]|[<>]&|\\[^\n]|` + shQuoted + `|` + shSubstitution + `)`
	shWordRest     = `(?:` + shPart + `|#)*`
	shBlank        = `(?:[ \t]|\\\n)+`
)

// simpleCommand has two groups: the comments and assignments before the program, and the program.
var simpleCommand = regexp.MustCompile(`(?s)^((?:#[^\n]*\n\s*)*(?:\w+=` + shWordRest + shBlank + `)*)(` + shPart + shWordRest + `)` +
	`(?:` + shBlank + shPart + shWordRest + `)*(?:\s+#[^\n]*)*$`)

// builtins are the words that exec cannot run, or would run differently.
var builtins = strings.Fields(`! . : [ [[ { alias break cd command continue echo eval exec exit export false getopts hash kill printf
	pwd read readonly return set shift source test time times trap true type ulimit umask unalias unset wait`)

// ReadText makes the words of a text. A simple command takes the place of its shell, so that it gets the signals.
func (w *words) ReadText(text string) {
	if text = strings.TrimSpace(text); text == "" {
		return
	}
	if parts := simpleCommand.FindStringSubmatch(text); parts != nil {
		if before, program := parts[1], parts[2]; !slices.Contains(builtins, program) && !strings.ContainsAny(program, "=<>") {
			text = before + "exec " + text[len(before):]
		}
	}
	*w = words{"sh", "-ec", text}
}

// execOfName matches a text that begins by running a program whose name needs no expansion.
var execOfName = regexp.MustCompile(`^exec ([\w./][\w./+-]*)(?:\s|$)`)

// program returns what a command begins with. For a text that does more than to run one program, that is the shell.
func (w words) program() string {
	if len(w) == 3 && w[0] == "sh" && w[1] == "-ec" {
		if found := execOfName.FindStringSubmatch(w[2]); found != nil {
			return found[1]
		}
	}
	return w[0]
}

// textAt returns the value of a key if that is a text, and otherwise "".
func (r *reader) textAt(key string) (text string) {
	visit(r.values, "", strings.Split(key, "."), func(_ string, value any) { text, _ = value.(string) })
	return text
}

// splitText returns the words of a text roughly, which is enough for a guess.
func splitText(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t\n'\"", r) })
}
