// This file splits a half-typed line into words. A shell could only do that with eval, which would run parts of the line.

package cli

import (
	"os"
	"regexp"
	"strings"
)

var leadingVariable = regexp.MustCompile(`^\$(\w+|\{\w+\})`)

// shellWords knows what people write in a path: quotes, backslashes, "~/" and environment variables. All else stays text.
// It returns at least one word. The last one is empty if the line ends with a space.
func shellWords(line string) (words []string) {
	const spaces = " \t\n"
	line = strings.TrimLeft(strings.ReplaceAll(line, "\\\n", ""), spaces)
	for {
		word, rest := cutShellWord(line, spaces)
		if words = append(words, word); rest == "" {
			return words
		}
		line = strings.TrimLeft(rest, spaces)
	}
}

// cutShellWord reads up to the first of the separators that is not quoted.
func cutShellWord(line, separators string) (word, rest string) {
	if strings.HasPrefix(line, "~/") {
		line = "$HOME" + line[1:]
	}
	var quote string // the one that is open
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
		case strings.Contains(separators, next):
			return word, line
		default:
			word += next
		}
		line = line[len(next):]
	}
	return word, ""
}
