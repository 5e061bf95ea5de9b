// This file reads the lines of shell that the service sends.

package memberstest

import "strings"

// words splits a text as a shell does. It knows only single quotes and backslashes, because the service uses nothing else.
func words(text string) (all []string) {
	word, isQuoted, hasBegun := make([]byte, 0, 64), false, false
	for i := 0; i <= len(text); i++ {
		switch {
		case i == len(text), !isQuoted && (text[i] == ' ' || text[i] == '\n'):
			if hasBegun {
				all = append(all, string(word))
			}
			word, hasBegun = word[:0], false
		case text[i] == '\'':
			isQuoted, hasBegun = !isQuoted, true
		case text[i] == '\\' && !isQuoted && i+1 < len(text):
			i++
			fallthrough
		default:
			word, hasBegun = append(word, text[i]), true
		}
	}
	return all
}

// assign sets a variable for each word of the form NAME=VALUE.
func assign(all map[string]string, text string) {
	for _, word := range words(text) {
		if name, value, isAssignment := strings.Cut(word, "="); isAssignment {
			all[name] = value
		}
	}
}

func variables(text string) map[string]string {
	all := make(map[string]string)
	assign(all, text)
	return all
}
