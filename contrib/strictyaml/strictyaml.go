// Package strictyaml converts YAML that people type to JSON, for provisioning.ParseShape and
// provisioning.ParseRetryPolicy. The usual converters read only the first document of a file,
// and a shape that has lost a group gives the machines of that group back.
package strictyaml

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"sort"
	"strconv"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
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
			return nil, syntaxError(file, err)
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

// The parser has no types for its errors.
var (
	unknownAnchor = regexp.MustCompile(`unknown anchor '(.*)' referenced`)
	textAfterEnd  = regexp.MustCompile(`(?:line (\d+): )?did not find expected <document start>`)
	badCharacter  = regexp.MustCompile(`(?:line (\d+): )?found character that cannot start any token`)
	badAnchor     = regexp.MustCompile(`did not find expected alphabetic or numeric character`)
	badEncoding   = regexp.MustCompile(`UTF-8|control characters`)
	anyProblem    = regexp.MustCompile(`(?s)^(?:yaml: )?(?:line (\d+): )?(.*)`)
	badIndent     = regexp.MustCompile(`did not find expected (?:key|'-' indicator)|found a tab character`)
)

// syntaxError rewrites the errors of the parser that would puzzle, mislead or leak.
func syntaxError(file []byte, err error) error {
	if m := unknownAnchor.FindStringSubmatch(err.Error()); m != nil { // the name may be a password that begins with *
		before, _, _ := bytes.Cut(file, []byte("*"+m[1]))
		return faultAt(1+bytes.Count(before, []byte("\n")), "an alias has no anchor; quote a text that begins with *")
	}
	if m := textAfterEnd.FindStringSubmatch(err.Error()); m != nil {
		before, _ := strconv.Atoi(m[1]) // it counts from 0 here, and leaves the 0 out
		return faultAt(before+1, "text follows the end of the document; check the indentation and the brackets")
	}
	if m := badCharacter.FindStringSubmatch(err.Error()); m != nil {
		line, _ := strconv.Atoi(m[1]) // it leaves the first line out
		return faultAt(max(line, 1), "indent with spaces instead of tabs, and quote a text that begins with @, % or `")
	}
	if badIndent.MatchString(err.Error()) && utf8.Valid(file) { // it names the start of the block, which may be far above
		return faultAt(firstLineWith(file, err), "the line does not fit below those above; check the quotes, and indent with spaces")
	}
	m, remedy := anyProblem.FindStringSubmatch(err.Error()), "; check the indentation, the brackets and the quotes here"
	if badEncoding.MatchString(m[2]) {
		remedy = "; save the file as plain text in UTF-8"
	} else if badAnchor.MatchString(m[2]) {
		m[2], remedy = "", `quote a text that begins with * or &, as in "*.log"`
	}
	line, _ := strconv.Atoi(m[1]) // it leaves the first line out
	return faultAt(max(line, 1), m[2]+remedy)
}

// firstLineWith returns how many lines of a file the parser needs to fail with err.
func firstLineWith(file []byte, err error) int {
	lines := bytes.SplitAfter(file, []byte("\n"))
	return sort.Search(len(lines), func(n int) bool {
		for in := yaml.NewDecoder(bytes.NewReader(bytes.Join(lines[:n], nil))); ; {
			if found := in.Decode(new(yaml.Node)); found != nil {
				return found.Error() == err.Error()
			}
		}
	})
}
