// Package strictyaml converts YAML that people type to JSON, for provisioning.ParseShape and
// provisioning.ParseRetryPolicy. The usual converters read only the first document of a file,
// and a shape that has lost a group gives the machines of that group back.
package strictyaml

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"

	"go.yaml.in/yaml/v4"
)

// maxSize limits a file and its JSON, in bytes. It is the limit of ParseShape.
const maxSize = 4 << 20

// ErrInvalid is the error of [ToJSON].
var ErrInvalid = errors.New("strictyaml: invalid file")

// ToJSON converts a file of at most 4 MiB. Each value stays in its line, so the lines in the
// errors of ParseShape are those of the YAML file.
//
// Anchors, aliases and merges with << are expanded. Keys are kept as they are written, and so
// are values that JSON has no spelling for: 010, 0x1F and 2026-01-01 become texts.
//
// ToJSON refuses a second document, text after the end of the first, a repeated key and tags
// such as !secret. The error is [ErrInvalid]. It names the line and repeats no value.
//
// For a message of your own, the error has the method Fault() (line int, problem string). The line
// is 0 if the file is empty or too large.
func ToJSON(file []byte) ([]byte, error) { return ToJSONWithTexts(file, nil) }

// ToJSONWithTexts is like [ToJSON], but where isText returns true, a number or a boolean becomes a text,
// exactly as it is typed. Use it for arguments and environment variables, so that 1.10 needs no quotes.
//
// A path has the keys and indexes that lead to a value, such as [groups 0 boot args 2]. It is valid
// only during the call. isText may be nil.
func ToJSONWithTexts(file []byte, isText func(path []string) bool) ([]byte, error) {
	if len(file) > maxSize {
		return nil, faultAt(0, fmt.Sprintf("it has %d bytes, at most %d are allowed", len(file), maxSize))
	}
	root, err := parse(file)
	if err != nil {
		return nil, err
	}
	w := writer{line: 1, open: make(map[*yaml.Node]bool), isText: isText}
	w.moveTo(root.Line)
	if err := w.value(root); err != nil {
		return nil, err
	}
	return w.text, nil
}

// fault is the error of ToJSON.
type fault struct {
	line    int // 0 for the whole file
	problem string
}

func faultAt(line int, problem string) error { return fault{line, problem} }

func (f fault) Fault() (line int, problem string) { return f.line, f.problem }
func (fault) Unwrap() error                       { return ErrInvalid }

func (f fault) Error() string {
	if f.line == 0 {
		return fmt.Sprintf("%v: %s", ErrInvalid, f.problem)
	}
	return fmt.Sprintf("%v: line %d: %s", ErrInvalid, f.line, f.problem)
}

// parse returns the only document of a file. Empty ones, as after a final ---, do not count.
func parse(file []byte) (root *yaml.Node, err error) {
	for in := yaml.NewDecoder(bytes.NewReader(file)); ; {
		var document yaml.Node
		switch err := in.Decode(&document); {
		case errors.Is(err, io.EOF) && root == nil:
			return nil, faultAt(0, "it is empty")
		case errors.Is(err, io.EOF):
			return root, nil
		case err != nil:
			return nil, syntaxError(err, file, root != nil)
		}
		switch content := document.Content[0]; {
		case content.ShortTag() == "!!null" && content.Value == "":
		case root != nil:
			return nil, faultAt(document.Line, "a second document begins; join it with the first")
		default:
			root = content
		}
	}
}

// The parser tells its problems apart only in words.
var (
	unknownAnchor = regexp.MustCompile(`^unknown anchor`)
	textAfterEnd  = regexp.MustCompile(`did not find expected <document start>`)
	badCharacter  = regexp.MustCompile(`found character that cannot start any token`)
	badAnchor     = regexp.MustCompile(`did not find expected alphabetic or numeric character`)
	badEncoding   = regexp.MustCompile(`UTF-8|control characters`)
	badColon      = regexp.MustCompile(`mapping values are not allowed`)
	badEscape     = regexp.MustCompile(`found unknown escape character`)
	badIndent     = regexp.MustCompile(`did not find expected (?:key|'-' indicator)|found a tab character`)
)

// syntaxError rewrites the errors of the parser that would puzzle, mislead or leak.
func syntaxError(err error, file []byte, afterFirstDocument bool) error {
	found, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return faultAt(0, err.Error())
	}
	line := max(found.Mark.Line, 1)
	switch problem := found.Message; {
	case unknownAnchor.MatchString(problem) && afterFirstDocument: // anchors end with their document
		return faultAt(line, "this line is in a second document; join it with the first")
	case unknownAnchor.MatchString(problem): // the name may be a password that begins with *
		return faultAt(line, "an alias has no anchor; quote a text that begins with *")
	case textAfterEnd.MatchString(problem):
		return faultAt(line, "text follows the end of the document; check the indentation and the brackets")
	case badCharacter.MatchString(problem):
		return faultAt(line, "indent with spaces instead of tabs, and quote a text that begins with @, % or `")
	case badIndent.MatchString(problem):
		return faultAt(line, "the line does not fit below those above; check the quotes, and indent with spaces")
	case badColon.MatchString(problem): // after a line such as count:3, the parser objects only to the next key
		return faultAt(line, "a colon is out of place; quote a text that contains one, or check the indentation and the space after the colon in the line above")
	case badEscape.MatchString(problem):
		return faultAt(line, "a backslash between double quotes begins no known escape; double it, or use single quotes")
	case badAnchor.MatchString(problem):
		return faultAt(line, "quote a text that begins with * or &")
	case badEncoding.MatchString(problem):
		return faultAt(line, problem+"; save the file as plain text in UTF-8")
	default:
		// An open bracket or quote shows only at the end of the file, so the line where it begins is of more use.
		line = min(cmp.Or(found.ContextMark.Line, line), lastLine(file))
		return faultAt(line, problem+"; check the indentation, the brackets and the quotes here")
	}
}

var lineBreak = regexp.MustCompile(`\r\n|[\r\n\x{85}\x{2028}\x{2029}]`)

// lastLine returns the number of the last line that is not blank. The parser puts the end of a file into a later one.
func lastLine(file []byte) int {
	return len(lineBreak.FindAllIndex(bytes.TrimRight(file, " \t\r\n"), -1)) + 1
}
