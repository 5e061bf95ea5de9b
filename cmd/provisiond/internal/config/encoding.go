// This file deals with the ways in which editors save a text: encodings, line ends and trailing blanks.

package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/swactor/provisioning/contrib/strictyaml"
)

// toText returns the content of a file in UTF-8, without a byte order mark. Bytes of another encoding, such as
// Windows-1252, become U+FFFD, which does no harm in a comment.
func toText(content []byte) []byte {
	// These decoders replace what they cannot read, so there is no error.
	text, _, _ := transform.Bytes(transform.Chain(unicode.BOMOverride(transform.Nop), unicode.UTF8.NewDecoder()), content)
	return text
}

var lineEnd = regexp.MustCompile(`\r\n?`)

// withLineFeeds converts the line ends of other systems. The YAML parser does that itself, so this is for
// code that searches the text.
func withLineFeeds(text []byte) []byte { return lineEnd.ReplaceAll(text, []byte("\n")) }

func toJSON(text []byte) ([]byte, error) { return strictyaml.ToJSONWithTexts(text, isVerbatim) }

var (
	comment     = regexp.MustCompile(`(^|\s)#.*`)
	hiddenBlank = regexp.MustCompile(`[\x{a0}\x{2000}-\x{200b}\x{202f}\x{3000}]`)
	curlyQuote  = regexp.MustCompile(`(^\s*-|:|[\[{])\s*[“”„‘’]`)
)

// checkCharacters finds a value in an unknown encoding, and what comes along when a file is copied from a web page or
// a chat. YAML takes that as part of a value, or blames another line, so it takes the place of all other faults.
func (r *reader) checkCharacters() {
	refuse := func(line int, problem string) { r.faults = []Fault{{File: r.path, Line: line, Problem: problem}} }
	for i, line := range bytes.Split(withLineFeeds(r.text), []byte("\n")) {
		if problem := pastedIn(comment.ReplaceAll(line, nil)); problem != "" {
			refuse(i+1, problem)
			return
		}
	}
	// Only the parser knows whether a # begins a comment, or lies within a value.
	if before, _, found := bytes.Cut(r.converted, []byte(string(utf8.RuneError))); found {
		refuse(1+bytes.Count(before, []byte("\n")), "a character has an unknown encoding; save the file as plain text in UTF-8")
	}
}

func pastedIn(line []byte) (problem string) {
	switch {
	case bytes.HasPrefix(line, []byte("```")):
		return "this is the fence of a Markdown block; remove the line"
	case hiddenBlank.Match(line):
		return "the line has a no-break space or another special blank; type its blanks again"
	case curlyQuote.Match(line):
		return `a value begins with a curly quote; use the straight one, "`
	}
	return ""
}

var trailingBlanks = regexp.MustCompile(`(?m)[ \t]+$`)

// untidy notes each value that would change if an editor trimmed the lines, and ended the file with one line break.
// That happens only in a block after | or >. Parse cannot trim those itself, because an upgrade would then restart
// their commands.
func (w *warner) untidy() {
	text := withLineFeeds(w.source.text)
	tidy := append(bytes.TrimRight(trailingBlanks.ReplaceAll(text, nil), "\n"), '\n')
	if bytes.Equal(text, tidy) {
		return
	}
	var values any
	if converted, err := toJSON(tidy); err != nil || json.Unmarshal(converted, &values) != nil {
		return // such a file would be refused, which changes nothing
	}
	after := textsOf(values)
	for key, before := range textsOf(w.source.values) {
		if before != after[key] {
			w.note(key, "would change if an editor removed trailing blanks or ended the file with one line break, "+
				"and that would be rolled out like any edit; tidy it with your next change")
		}
	}
}

// textsOf returns the commands, probes and variables of a file by their keys, in a form to compare.
func textsOf(values any) map[string]string {
	texts := make(map[string]string)
	visitCommands(values, func(key string, command words) { texts[key] = fmt.Sprintf("%q", command) })
	for _, path := range [][]string{{"groups", "*", "env", "*"}, {"groups", "*", "jobs", "probe"}} {
		visit(values, "", path, func(key string, value any) { texts[key] = fmt.Sprint(value) })
	}
	return texts
}

var shellShebang = regexp.MustCompile(`^#!.*[/ ](ba|da)?sh\b`)

// isWindowsScript reports whether a file is a shell script with CRLF. The packer refuses an unreadable file.
func isWindowsScript(path string) bool {
	start, err := readAtMost(path, 256)
	line, _, _ := strings.Cut(string(toText(start)), "\n")
	isForShell := shellShebang.MatchString(line) || !strings.HasPrefix(line, "#!") && strings.HasSuffix(path, ".sh")
	return err == nil && isForShell && strings.HasSuffix(line, "\r")
}
