package bootlog

import (
	"maps"
	"slices"
	"strings"
)

// Line makes the output of a command on the machine fit to be shown within a sentence. It blanks the secrets that the
// log knows, and the values of these variables.
func (l *Log) Line(output string, variables map[string]string) string {
	if output == "" {
		return ""
	}
	secrets := l.SecretsIn(output)
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		secrets[variables[name]] = name
	}
	return strings.Join(strings.Fields(blank(plain(strings.ToValidUTF8(output, "")), secrets)), " ")
}
