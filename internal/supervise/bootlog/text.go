// This file removes control characters and secrets from a log.

package bootlog

import (
	"maps"
	"math/bits"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// escapes matches the sequences with which programs color their output, move the cursor, choose a
// character set, and set a title or a link.
var escapes = regexp.MustCompile(`\x1b(\[[0-?]*[ -/]*[@-~]|\([0-B]|\][^\a\x1b\n]*(\a|\x1b\\))`)

// visible returns valid UTF-8 with only visible characters, spaces, tabs and line feeds. So a machine can
// neither command a terminal nor reverse the text around its own.
func visible(text string) string {
	if strings.Contains(text, "\x1b") {
		text = escapes.ReplaceAllString(text, "")
	}
	return strings.Map(func(r rune) rune {
		if r == '\t' || r == '\n' || unicode.IsGraphic(r) {
			return r
		}
		return -1
	}, text)
}

// plain is like visible, but has spaces for tabs.
func plain(text string) string { return withoutTabs(visible(text)) }

func withoutTabs(text string) string { return strings.ReplaceAll(text, "\t", " ") }

const (
	// piece is the number of bytes that give a part of a secret away. Looking for whole values would miss
	// a secret that the start of the text cuts through, or a key of which an error quotes one line.
	piece = 12
	// minSecret spares values such as "1" and "on", which would riddle the text.
	minSecret = 4
)

// Filter finds secrets in the output of a machine.
type Filter struct {
	names  map[string]string // of the secret that each piece belongs to
	widths [256]pieceWidths  // of the pieces that begin with each byte
	values []string
}

// pieceWidths has bit n set for a piece of n bytes.
type pieceWidths uint16

// NewFilter takes the name of each value. Each line of a value is a secret too, because a log
// arrives line by line.
func NewFilter(secrets map[string]string) *Filter {
	f := &Filter{names: make(map[string]string)}
	for _, value := range slices.Sorted(maps.Keys(secrets)) {
		f.add(value, secrets[value])
		if strings.ContainsFunc(value, endsLine) {
			for line := range strings.FieldsFuncSeq(value, endsLine) {
				f.add(line, secrets[value])
			}
		}
	}
	return f
}

func endsLine(r rune) bool { return r == '\n' || r == '\r' }

func (f *Filter) add(value, name string) {
	secret := strings.TrimSpace(plain(value))
	if len(secret) < minSecret {
		return
	}
	f.values = append(f.values, secret)
	width := min(piece, len(secret))
	for at := 0; at+width <= len(secret); at++ {
		f.names[secret[at:at+width]] = name
		f.widths[secret[at]] |= 1 << width
	}
}

// pieceAt returns the longest piece of a secret with which a text begins. Its width is 0 if there is none.
func (f *Filter) pieceAt(text string) (width int, name string) {
	for widths := f.widths[text[0]]; widths != 0; widths &^= 1 << width {
		if width = bits.Len16(uint16(widths)) - 1; width <= len(text) {
			if name, is := f.names[text[:width]]; is {
				return width, name
			}
		}
	}
	return 0, ""
}

// blank replaces secrets, and pieces of them, with "[$NAME]". With keepLines, it does so in each line of a secret.
func (f *Filter) blank(text string, keepLines bool) string {
	var shown strings.Builder
	shown.Grow(len(text))
	searched := withoutTabs(text)
	hiddenUntil, hiddenName, shownName := 0, "", ""
	for at := range len(text) {
		if f.widths[searched[at]] != 0 {
			if width, name := f.pieceAt(searched[at:]); at+width > hiddenUntil {
				hiddenUntil, hiddenName = at+width, name
			}
		}
		if at >= hiddenUntil || keepLines && text[at] == '\n' {
			shown.WriteByte(text[at])
			shownName = ""
		} else if shownName != hiddenName {
			shown.WriteString("[$" + hiddenName + "]")
			shownName = hiddenName
		}
	}
	return shown.String()
}

// blank is for a single text. secrets has the name of each value.
func blank(text string, secrets map[string]string) string {
	return NewFilter(secrets).blank(text, false)
}
