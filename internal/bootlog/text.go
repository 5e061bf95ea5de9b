// This file removes control characters and secrets from a log.

package bootlog

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// colors matches the escape sequences with which programs color their output and move the cursor.
var colors = regexp.MustCompile(`\x1b\[[0-?]*[ -/]*[@-~]`)

// plain returns valid UTF-8 with only visible characters, spaces and line feeds. So a machine can
// neither command a terminal nor reverse the text around its own.
func plain(text string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\t':
			return ' '
		case r == '\n', unicode.IsGraphic(r):
			return r
		}
		return -1
	}, colors.ReplaceAllString(text, ""))
}

const (
	// piece is the number of bytes that give a part of a secret away. Looking for whole values would miss
	// a secret that the start of the text cuts through, or a key of which an error quotes one line.
	piece = 12
	// minSecret spares values such as "1" and "on", which would riddle the text.
	minSecret = 4
)

// blank replaces secrets, and pieces of them, with "[$NAME]". secrets has the name of each value.
func blank(text string, secrets map[string]string) string {
	owners := make([]string, len(text)) // the name of the secret that each byte is a part of
	for _, value := range slices.Sorted(maps.Keys(secrets)) {
		secret := strings.TrimSpace(plain(value))
		if len(secret) < minSecret {
			continue
		}
		width := min(piece, len(secret))
		pieces := make(map[string]bool)
		for at := 0; at+width <= len(secret); at++ {
			pieces[secret[at:at+width]] = true
		}
		for at := 0; at+width <= len(text); at++ {
			if pieces[text[at:at+width]] {
				for i := range width {
					owners[at+i] = secrets[value]
				}
			}
		}
	}
	var shown strings.Builder
	for at, owner := range owners {
		if owner == "" {
			shown.WriteByte(text[at])
		} else if at == 0 || owners[at-1] != owner {
			shown.WriteString("[$" + owner + "]")
		}
	}
	return shown.String()
}
