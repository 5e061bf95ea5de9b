// Package shelltext parses the scripts in a configuration file, to tell what they run and which shell they need. It runs nothing.
package shelltext

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// maxNesting protects the stack, because the parser recurses for each open bracket. It limits all brackets of a text.
const maxNesting = 10_000

// parse takes a text with too many brackets for an empty one.
func parse(text string, language syntax.LangVariant) (*syntax.File, error) {
	if strings.Count(text, "(")+strings.Count(text, "{")+strings.Count(text, "[") > maxNesting {
		text = ""
	}
	return syntax.NewParser(syntax.Variant(language)).Parse(strings.NewReader(text), "")
}

// Call is a program and its arguments, without their quotes. A plain variable stays as $NAME, and a word that needs any
// other expansion is "$".
type Call []string

// Calls returns the simple commands of a script in their order, without a leading exec. It returns none after a syntax error.
func Calls(text string) (calls []Call) {
	script, err := parse(text, syntax.LangBash)
	if err != nil {
		return nil
	}
	for node := range syntax.Preorder(script) {
		if command, is := node.(*syntax.CallExpr); is && len(command.Args) > 0 {
			call := callOf(command)
			if call[0] == "exec" && len(call) > 1 {
				call = call[1:]
			}
			calls = append(calls, call)
		}
	}
	return calls
}

func callOf(command *syntax.CallExpr) (call Call) {
	for _, word := range command.Args {
		text, isKnown := unquote(word.Parts)
		if !isKnown {
			text = "$"
		}
		call = append(call, text)
	}
	return call
}

func unquote(parts []syntax.WordPart) (string, bool) {
	var all strings.Builder
	for _, part := range parts {
		text, isKnown := "", false
		switch part := part.(type) {
		case *syntax.Lit:
			text, isKnown = part.Value, part.Value == "[" || !strings.ContainsAny(part.Value, `\*?[{~`)
		case *syntax.SglQuoted:
			text, isKnown = part.Value, !part.Dollar
		case *syntax.DblQuoted:
			text, isKnown = unquote(part.Parts)
		case *syntax.ParamExp:
			if part.Param != nil {
				length := int(part.End().Offset() - part.Pos().Offset())
				text, isKnown = "$"+part.Param.Value, length <= len("${}"+part.Param.Value)
			}
		}
		if !isKnown {
			return "", false
		}
		all.WriteString(text)
	}
	return all.String(), true
}

// Program returns the name of the program, or "" if only a shell can tell.
func (c Call) Program() string {
	if c[0] == "exec" || strings.HasPrefix(c[0], "-") || strings.Contains(c[0], "$") {
		return ""
	}
	return c[0]
}

var interpreter = regexp.MustCompile(`^((ba|da)?sh|python[\d.]*|node|perl|ruby)$`)

// IsInterpreter reports whether the first argument of a program is usually a script.
func IsInterpreter(program string) bool { return interpreter.MatchString(path.Base(program)) }

// Script returns the file that a call gives to an interpreter, as in "python -u train.py", or "".
func (c Call) Script() string {
	if !IsInterpreter(c[0]) && c[0] != "." && c[0] != "source" {
		return ""
	}
	for _, word := range c[1:] {
		if !strings.HasPrefix(word, "-") {
			return word
		} else if word != "-u" && word != "-x" { // any other may take a value, or a script as its text
			break
		}
	}
	return ""
}

// builtins are the commands of bash that exec cannot run, or would run differently.
var builtins = strings.Fields(`. : [ alias bg bind break builtin caller cd command compgen complete compopt continue dirs disown echo
	enable eval exec exit false fc fg getopts hash help history jobs kill logout mapfile popd printf pushd pwd read readarray return
	set shift shopt source suspend test times trap true type ulimit umask unalias unset wait`)

// WithExec lets a script for bash that is one simple command take the place of its shell, so that it gets the signals.
// The result enters digests, so it must never change.
func WithExec(text string) string {
	script, err := parse(text, syntax.LangBash)
	if err != nil || len(script.Stmts) != 1 {
		return text
	}
	only := script.Stmts[0]
	command, isSimple := only.Cmd.(*syntax.CallExpr)
	if !isSimple || only.Negated || only.Background {
		return text
	}
	if call := callOf(command); len(call) == 0 || slices.Contains(builtins, call[0]) {
		return text
	}
	at := command.Args[0].Pos().Offset()
	return text[:at] + "exec " + text[at:]
}
