package shell

import "strings"

// Quote returns a word of shell. Its results are in specs and in stored digests, so their form cannot change.
func Quote(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }

// QuoteAll returns words of shell, with blanks between them.
func QuoteAll(words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = Quote(word)
	}
	return strings.Join(quoted, " ")
}

// Assign returns a line that sets a variable.
func Assign(name, value string) string { return name + "=" + Quote(value) + "\n" }
