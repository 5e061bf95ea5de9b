// This file finds what bash has, and the sh of Debian and Ubuntu lacks.

package shelltext

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// ErrorLine returns the line of a script that neither bash nor sh can read, or 0.
func ErrorLine(text string) int {
	if _, err := parse(text, syntax.LangPOSIX); err == nil {
		return 0
	}
	_, err := parse(text, syntax.LangBash)
	mistake, _ := errors.AsType[syntax.ParseError](err)
	return int(mistake.Pos.Line())
}

// Bashism names something in a script that needs bash, or returns "". It repeats no argument.
func Bashism(text string) string {
	script, err := parse(text, syntax.LangBash)
	if err != nil {
		return ""
	}
	for node := range syntax.Preorder(script) {
		if name := misreadBySh(node); name != "" {
			return name
		}
	}
	_, err = parse(text, syntax.LangPOSIX)
	if refused, is := errors.AsType[syntax.LangError](err); is {
		return refused.Feature
	} else if err != nil {
		return "syntax"
	}
	return ""
}

// misreadBySh finds what is valid in sh too, but means something else. For example, "train &>log" starts train in the
// background, and succeeds at once.
func misreadBySh(node syntax.Node) string {
	switch node := node.(type) {
	case *syntax.TestClause:
		return "[[ ]]"
	case *syntax.ArithmCmd:
		return "(( ))"
	case *syntax.LetClause:
		return "let"
	case *syntax.Redirect:
		if node.Op == syntax.RdrAll || node.Op == syntax.AppAll {
			return node.Op.String()
		}
	case *syntax.DeclClause:
		if name := node.Variant.Value; name == "declare" || name == "typeset" {
			return name
		}
	case *syntax.Assign:
		if node.Append {
			return "+="
		}
	case *syntax.SglQuoted:
		if node.Dollar {
			return "$'...'"
		}
	case *syntax.ParamExp:
		if node.Param != nil && slices.Contains([]string{"RANDOM", "BASH_SOURCE", "PIPESTATUS", "EUID"}, node.Param.Value) {
			return "$" + node.Param.Value
		}
	case *syntax.WordIter:
		return braces(node.Items)
	case *syntax.CallExpr:
		return cmp.Or(builtinOfBash(callOf(node)), braces(node.Args))
	}
	return ""
}

func braces(words []*syntax.Word) string {
	isExpansion := func(part syntax.WordPart) bool { _, is := part.(*syntax.BraceExp); return is }
	for _, word := range words {
		if split := *word; syntax.SplitBraces(&split) && slices.ContainsFunc(split.Parts, isExpansion) {
			return "brace expansion"
		}
	}
	return ""
}

func builtinOfBash(call Call) string {
	if len(call) == 0 {
		return ""
	}
	switch name := call[0]; {
	case slices.Contains(strings.Fields("source pushd popd shopt mapfile readarray disown"), name):
		return name
	case name == "set" && slices.Contains(call, "pipefail"):
		return "pipefail"
	case (name == "[" || name == "test") && slices.Contains(call, "=="):
		return "== in a test"
	case name == "echo" && slices.Index(call, "-e") == 1:
		return "echo -e"
	}
	return ""
}
