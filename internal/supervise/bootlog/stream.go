// This file cleans a log that arrives in parts. Each part is cleaned by itself, so it has to begin and end
// where no secret does: at the end of a line if possible.

package bootlog

import (
	"strings"
	"unicode/utf8"
)

// WholeLines returns the length of the lines in raw that have ended. A carriage return ends a line too, because a
// progress bar may write no line feed for hours. It does so only once the next state has begun to show, since
// a line feed may follow instead.
func WholeLines(raw string) int {
	for {
		at := strings.LastIndexAny(raw, "\r\n")
		if at < 0 || raw[at] == '\n' || visible(raw[at+1:]) != "" {
			return at + 1
		}
		raw = raw[:at]
	}
}

// Lines returns raw without control characters and secrets, and ends its last line. Of a line that is
// overwritten after a carriage return, as in "10%\r20%\r", only the last state stays.
func (f *Filter) Lines(raw string) string {
	var lines strings.Builder
	lines.Grow(len(raw) + 1)
	for line := range strings.Lines(raw) {
		lines.WriteString(lastState(strings.TrimSuffix(line, "\n")))
		lines.WriteByte('\n')
	}
	return f.blank(lines.String(), true)
}

// lastState skips the states that show nothing, such as an escape sequence that only restores the cursor.
func lastState(line string) string {
	for {
		at := strings.LastIndexByte(line, '\r')
		if state := visible(line[at+1:]); state != "" || at < 0 {
			return state
		}
		line = line[:at]
	}
}

// Unfinished is like Lines for a line that the machine is still writing. It adds no line feed, and
// leaves out an end that may be the beginning of a secret.
func (f *Filter) Unfinished(raw string) string {
	line := strings.TrimRight(f.blank(lastState(raw), true), string(utf8.RuneError))
	for width := min(piece-1, len(line)); width >= minSecret; width-- {
		end := withoutTabs(line[len(line)-width:])
		for _, secret := range f.values {
			if strings.HasPrefix(secret, end) {
				return line[:len(line)-width]
			}
		}
	}
	return line
}

// Break returns where to break a line that is too long to wait for its end. raw has more than 12 bytes.
func (f *Filter) Break(raw string) int {
	last := len(raw) - piece // a secret that begins later cannot be recognized yet
	for at := last; at > 0; at-- {
		if f.mayCut(raw, at) {
			return at
		}
	}
	return last
}

// Resume returns how many bytes to skip of a text that follows a gap, and so may begin inside a secret.
// That is the rest of the first line, unless that line is most of the text.
func (f *Filter) Resume(raw string) int {
	if at := strings.IndexAny(raw[:len(raw)/2], "\r\n"); at >= 0 {
		return at + 1
	}
	at := min(piece, len(raw))
	for at < len(raw) && !f.mayCut(raw, at) {
		at++
	}
	return at
}

// mayCut reports whether a cut before raw[at] would divide neither a character nor a piece of a secret.
func (f *Filter) mayCut(raw string, at int) bool {
	if continuesRune(raw, at) {
		return false
	}
	for start := max(0, at-piece+1); start < at; start++ {
		if width, _ := f.pieceAt(withoutTabs(raw[start:min(start+piece, len(raw))])); start+width > at {
			return false
		}
	}
	return true
}

// continuesRune reports whether raw[at] belongs to a valid character that begins before it.
func continuesRune(raw string, at int) bool {
	for start := max(0, at-utf8.UTFMax+1); start < at; start++ {
		if _, size := utf8.DecodeRuneInString(raw[start:]); start+size > at {
			return true
		}
	}
	return false
}
