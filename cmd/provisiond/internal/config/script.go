// This file reads a command that is written as a text. Its words enter specs and digests, so they must never change.

package config

import (
	"regexp"
	"slices"
	"strings"

	"github.com/swactor/provisioning/cmd/provisiond/internal/shelltext"
)

// words are a program and its arguments. The file has them as a list, or as a text for sh.
type words []string

func (words) schema() *schema {
	return &schema{Types: jsonTypes{jsonString, jsonArray}, Items: &schema{Types: verbatim}}
}

// The parts of a simple command of sh. What they do not match keeps its shell, which is always safe. A parser would match
// more, and so change the digests of released files.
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

// program returns what a command begins with. For a text that does more than to run one program, that is the shell.
func (w words) program() string {
	if len(w) == 3 && slices.Contains(shells, w[0]) && w[1] == "-ec" && strings.HasPrefix(w[2], "exec ") {
		if calls := shelltext.Calls(w[2]); len(calls) > 0 && calls[0].Program() != "" {
			return calls[0].Program()
		}
	}
	return w[0]
}

// shells has the values of the key "shell".
var shells = []string{"sh", "bash"}

// byKey returns the commands of a group, also those that are empty.
func (k *groupKeys) byKey() map[string]*words {
	return map[string]*words{"setup": &k.Setup, "command": &k.Command, "readyCommand": &k.ReadyCommand,
		"healthCommand": &k.HealthCommand, "changeCommand": &k.ChangeCommand, "leaveCommand": &k.LeaveCommand}
}

// chooseShell reads the texts of a group anew if they are for bash.
func (r *reader) chooseShell(group string, keys *groupKeys) {
	if r.has(group+".shell") && !slices.Contains(shells, keys.Shell) {
		r.unknown(group+".shell", "is not known; write bash or sh, or write the command as a list that begins with another shell")
	}
	for key, command := range keys.byKey() {
		if text := strings.TrimSpace(r.textAt(group + "." + key)); text != "" && keys.Shell == "bash" {
			*command = words{"bash", "-ec", shelltext.WithExec(text)}
		}
	}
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
