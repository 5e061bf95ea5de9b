package shell

import "strings"

// Quote returns a word of shell. Its results are in specs and in stored digests, so their form cannot change.
func Quote(word string) string { return string(AppendQuoted(make([]byte, 0, 128), word)) }

// AppendQuoted appends the result of Quote to a text.
func AppendQuoted(text []byte, word string) []byte {
	text = append(text, '\'')
	text = append(text, strings.ReplaceAll(word, "'", `'\''`)...)
	return append(text, '\'')
}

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
