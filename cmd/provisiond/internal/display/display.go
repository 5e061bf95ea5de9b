// Package display prepares text for a terminal. The text of a provider or a job may hold control characters, so
// all that a command prints of it goes through [Printable] or [EscapeJSON].
//
// It knows nothing of files, stores or machines.
package display

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"
)

// isUnsafe reports whether a character can send a command to a terminal, or reverse the text around it.
func isUnsafe(r rune) bool {
	return unicode.IsControl(r) && r != '\n' || unicode.Is(unicode.Bidi_Control, r)
}

// Printable keeps the text of a provider or a job from misleading a terminal.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if isUnsafe(r) {
			return ' '
		}
		return r
	}, text)
}

// EscapeJSON does the same for JSON, whose encoder leaves such characters alone from U+007F on. They can only stand in
// strings, so an escape keeps the value. Each write must have whole characters.
func EscapeJSON(w io.Writer) io.Writer { return escapedJSON{w} }

type escapedJSON struct{ w io.Writer }

func (e escapedJSON) Write(text []byte) (int, error) {
	var escaped strings.Builder
	for _, r := range string(text) {
		if r >= 0x7f && isUnsafe(r) {
			fmt.Fprintf(&escaped, `\u%04x`, r)
		} else {
			escaped.WriteRune(r)
		}
	}
	if _, err := io.WriteString(e.w, escaped.String()); err != nil {
		return 0, err
	}
	return len(text), nil
}

// OneLine is Printable for a cell of a table.
func OneLine(text string) string { return strings.Join(strings.Fields(Printable(text)), " ") }

// MachinesAre returns the beginning of a sentence, such as "1 machine is" or "2 machines are".
func MachinesAre(n int) string {
	if n == 1 {
		return "1 machine is"
	}
	return fmt.Sprint(n, " machines are")
}

// Some lists names in order, each once. Of a long list it has only the first ten.
func Some[Name ~string](names []Name) string {
	const most = 10
	var words []string
	sorted := slices.Compact(slices.Sorted(slices.Values(names)))
	for _, name := range sorted[:min(len(sorted), most)] {
		words = append(words, Printable(string(name)))
	}
	if len(sorted) > most {
		words = append(words, fmt.Sprintf("and %d more", len(sorted)-most))
	}
	return strings.Join(words, ", ")
}
