// This file deals with the ways in which editors save a text: encodings, line ends and trailing blanks.

package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/swactor/provisioning/contrib/strictyaml"
	"github.com/swactor/provisioning/internal/format/strictjson"
)

var lineEnd = regexp.MustCompile(`\r\n?`)

// plainText converts UTF-16 and the line ends of other systems. The YAML parser does that itself, so this is for
// code that searches the text.
func plainText(text []byte) []byte {
	return lineEnd.ReplaceAll(strictjson.FromUTF16(text), []byte("\n"))
}

// toJSON also takes a file in a legacy encoding such as Windows-1252, if that shows only in its comments. In a
// value, it would have to guess which encoding is meant.
func toJSON(text []byte) ([]byte, error) {
	if utf8.Valid(strictjson.FromUTF16(text)) {
		return strictyaml.ToJSONWithTexts(text, isVerbatim)
	}
	unknown := []byte(string(utf8.RuneError))
	converted, err := strictyaml.ToJSONWithTexts(bytes.ToValidUTF8(text, unknown), isVerbatim)
	if before, _, found := bytes.Cut(converted, unknown); found {
		return nil, encodingError{line: 1 + bytes.Count(before, []byte("\n"))}
	}
	return converted, err
}

// encodingError has the method Fault, like the errors of strictyaml.
type encodingError struct{ line int }

func (encodingError) Error() string {
	return "a character has an unknown encoding; save the file as plain text in UTF-8"
}

func (e encodingError) Fault() (line int, problem string) { return e.line, e.Error() }

// pasted finds what Parse refuses in plain UTF-8, but has always accepted in other encodings.
func (w *warner) pasted() {
	if line, problem := findPasted(plainText(w.Text)); problem != "" {
		w.notes = append(w.notes, Fault{File: w.source.path, Line: line, Problem: problem})
	}
}

var trailingBlanks = regexp.MustCompile(`(?m)[ \t]+$`)

// untidy notes each value that would change if an editor trimmed the lines, and ended the file with one line break.
// That happens only in a block after | or >. Parse cannot trim those itself, because an upgrade would then restart
// their commands.
func (w *warner) untidy() {
	text := plainText(w.Text)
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
	line, _, _ := strings.Cut(strings.TrimPrefix(string(start), "\ufeff"), "\n")
	isForShell := shellShebang.MatchString(line) || !strings.HasPrefix(line, "#!") && strings.HasSuffix(path, ".sh")
	return err == nil && isForShell && strings.HasSuffix(line, "\r")
}
