// This file splits a half-typed line into words. A shell could only do that with eval, which would run parts of the line.

package cli

import (
	"os"
	"regexp"
	"strings"
)

const shellSpaces = " \t\n"

var (
	leadingVariable    = regexp.MustCompile(`^\$(\w+|\{\w+\})`)
	leadingRedirection = regexp.MustCompile(`^[\d&]?[<>]+\s*`)
)

// shellArgs returns the words after the name of the program, without redirections such as "2>log". The last word is
// empty if the line ends with a space.
func shellArgs(line string) (args []string, endsInRedirection bool) {
	_, line = cutShellWord(strings.TrimLeft(strings.ReplaceAll(line, "\\\n", ""), shellSpaces))
	for line != "" {
		line = strings.TrimLeft(line, shellSpaces)
		operator := leadingRedirection.FindString(line)
		word, rest := cutShellWord(line[len(operator):])
		if operator == "" {
			args = append(args, word)
		}
		line, endsInRedirection = rest, operator != ""
	}
	return args, endsInRedirection
}

// cutShellWord reads up to the first space that is not quoted. It knows what people write in a path: quotes,
// backslashes, "~/" and environment variables. Everything else stays text.
func cutShellWord(line string) (word, rest string) {
	if strings.HasPrefix(line, "~/") {
		line = "$HOME" + line[1:]
	}
	var quote string // the open quotation mark, or ""
	for line != "" {
		next, variable := line[:1], leadingVariable.FindString(line)
		switch {
		case next == quote:
			quote = ""
		case quote == "'":
			word += next
		case variable != "":
			next = variable
			word += os.ExpandEnv(variable)
		case next == `\` && len(line) > 1:
			next = line[:2]
			word += next[1:]
		case quote != "":
			word += next
		case next == "'", next == `"`:
			quote = next
		case strings.Contains(shellSpaces, next):
			return word, line
		default:
			word += next
		}
		line = line[len(next):]
	}
	return word, ""
}
