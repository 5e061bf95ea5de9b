// Package shapefile reads the desired state of a fleet from a file. It reads
// strictly, because a misread shape costs money: unknown fields, duplicate keys
// and wrong types are faults, each with its line.
//
// A file is YAML, which includes JSON. It contains the groups of a
// [provisioning.ClusterShape] under their JSON names. The program that runs the
// fleet chooses the run ID and the generation.
package shapefile

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/swactor/provisioning"
)

// MaxNodes is the maximum number of slots. All machines run on one computer, so a
// typing error in a count must not overload it.
const MaxNodes = 256

// ErrInvalid matches every [*Error] with errors.Is.
var ErrInvalid = errors.New("fleet: invalid shape file")

// Error lists the faults of a file.
type Error struct {
	Name   string
	Faults []Fault
}

// Fault is one fault of a file.
type Fault struct {
	Line    int    // 0 means the whole file
	Field   string // such as "groups[0].count"; empty means the whole file
	Problem string
}

// Error returns a line "NAME:LINE: FIELD: PROBLEM" for each fault. Editors can
// jump to it.
func (e *Error) Error() string {
	var lines []string
	for _, f := range e.Faults {
		line := e.Name
		if f.Line > 0 {
			line += fmt.Sprintf(":%d", f.Line)
		}
		if f.Field != "" {
			line += ": " + f.Field
		}
		lines = append(lines, line+": "+f.Problem)
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns [ErrInvalid].
func (e *Error) Unwrap() error { return ErrInvalid }

// Read reads a file. The error is an [*Error], or an error of the file system.
func Read(path string) ([]provisioning.NodeGroupSpec, error) {
	text, err := ReadFile(path)
	if err != nil {
		return nil, err
	}
	return Parse(path, text)
}

// ReadFile reads a regular file. Reading a pipe could block forever.
func ReadFile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, &Error{Name: path, Faults: []Fault{{Problem: "is not a regular file"}}}
	}
	return os.ReadFile(path)
}

// document is the content of a file.
type document struct {
	Groups []provisioning.NodeGroupSpec `json:"groups"`
}

// Parse parses the content of a file. The error is an [*Error].
func Parse(name string, text []byte) ([]provisioning.NodeGroupSpec, error) {
	var doc document
	d, err := Decode(name, text, &doc)
	if err != nil {
		return nil, err
	}
	d.Require("", "groups", "write [] for none")
	for i := range doc.Groups {
		group := fmt.Sprintf("groups[%d]", i)
		d.Require(group, "groupId", "")
		d.Require(group, "count", "write 0 for an empty group")
		if doc.Groups[i].RunID != "" {
			d.Fault(group+".runId", "must not be set; the program chooses the run")
		}
	}
	if len(d.faults) == 0 {
		d.validate(doc.Groups)
	}
	d.askLibrary(doc)
	if err := d.Err(); err != nil {
		return nil, err
	}
	return doc.Groups, nil
}

// Decode decodes the content of a file into a struct, by its json tags and as
// strictly as a shape file. The error is an [*Error] if the text is not YAML. All
// other faults are in [Document.Err], to which the caller can add its own.
func Decode(name string, text []byte, into any) (*Document, error) {
	root, err := parse(text)
	if _, isShape := into.(*document); isShape && err == errEmpty {
		err = fmt.Errorf("%w; write groups: [] for a fleet without nodes", err)
	}
	if err != nil {
		return nil, &Error{Name: name, Faults: []Fault{{Problem: err.Error()}}}
	}
	d := &Document{name: name, root: root, lines: make(map[string]int)}
	d.decode(root, reflect.ValueOf(into).Elem(), "")
	return d, nil
}

var errEmpty = errors.New("the file is empty")

// parse returns the tree of a file, which must contain exactly one document.
func parse(text []byte) (*yaml.Node, error) {
	var doc, more yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	err := decoder.Decode(&doc)
	if errors.Is(err, io.EOF) {
		return nil, errEmpty
	}
	if err == nil {
		if err = decoder.Decode(&more); err == nil {
			return nil, fmt.Errorf("has a second document in line %d", more.Line)
		} else if errors.Is(err, io.EOF) {
			return doc.Content[0], nil
		}
	}
	if strings.HasSuffix(err.Error(), "did not find expected <document start>") {
		var before int // the parser counts from 0 here, and leaves the 0 out
		fmt.Sscanf(err.Error(), "yaml: line %d", &before)
		return nil, fmt.Errorf("has text after the end of the document in line %d", before+1)
	}
	if strings.Contains(err.Error(), "unknown anchor") { // its name may be a password
		return nil, errors.New("has an alias without an anchor; quote a text that begins with *")
	}
	return nil, err
}

// validate validates the groups with the library and adds the lines to its
// faults.
func (d *Document) validate(groups []provisioning.NodeGroupSpec) {
	shape := provisioning.ClusterShape{RunID: "any", Generation: 1, Groups: groups}
	_, err := provisioning.NewClusterDriver(shape, provisioning.Config{MaxNodes: MaxNodes})
	if err == nil {
		return
	}
	refused, ok := errors.AsType[*provisioning.ShapeError](err)
	if !ok {
		d.fault(0, "", err.Error())
		return
	}
	for _, f := range refused.Faults {
		d.Fault(fieldOf(f), f.Problem)
	}
}

func fieldOf(f provisioning.ShapeFault) string {
	if f.Position < 0 {
		return f.Field
	}
	return fmt.Sprintf("groups[%d].%s", f.Position, f.Field)
}

const unknownField = "is not a known field"

// askLibrary adds what [provisioning.ParseShape] finds: values out of range, or else the
// nearest right key for each unknown one.
func (d *Document) askLibrary(doc document) {
	if len(d.faults) == 0 {
		for _, f := range libraryFaults(doc) {
			d.Fault(fieldOf(f), f.Problem)
		}
		return
	}
	var typed any
	if d.root.Decode(&typed) != nil { // the faults say why
		return
	}
	for _, f := range libraryFaults(typed) {
		if i := slices.IndexFunc(d.faults, func(own Fault) bool { return own.Field == fieldOf(f) && own.Problem == unknownField }); i >= 0 {
			if _, advice, ok := strings.Cut(f.Problem, "; "); ok {
				d.faults[i].Problem += "; " + advice
			}
		}
	}
}

func libraryFaults(shape any) []provisioning.ShapeFault {
	text, err := json.Marshal(shape)
	if err != nil {
		return []provisioning.ShapeFault{{Position: -1, Problem: err.Error()}}
	}
	_, err = provisioning.ParseShape(text)
	if refused, ok := errors.AsType[*provisioning.ShapeError](err); ok {
		return refused.Faults
	}
	return nil
}

// Document is a decoded file with its faults.
type Document struct {
	name   string
	root   *yaml.Node
	faults []Fault
	lines  map[string]int // line of every field in the file
}

// Err returns an [*Error] with all faults in the order of their lines, or nil
// if there are none.
func (d *Document) Err() error {
	if len(d.faults) == 0 {
		return nil
	}
	slices.SortStableFunc(d.faults, func(a, b Fault) int { return cmp.Compare(a.Line, b.Line) })
	return &Error{Name: d.name, Faults: d.faults}
}

// Fault adds a fault of a field, such as "groups[0].count". If the field is not
// in the file, the fault has the line of its parent.
func (d *Document) Fault(field, problem string) {
	line, there := d.lines[field]
	if !there {
		line = d.lines[field[:max(strings.LastIndexByte(field, '.'), 0)]]
	}
	d.fault(line, field, problem)
}

func (d *Document) fault(line int, field, problem string) {
	d.faults = append(d.faults, Fault{Line: line, Field: field, Problem: problem})
}

// Has reports whether the file contains a field.
func (d *Document) Has(field string) bool { _, ok := d.lines[field]; return ok }

// Require adds a fault if the file does not contain a field.
func (d *Document) Require(parent, name, hint string) {
	field := join(parent, name)
	if d.Has(field) {
		return
	}
	problem := "is missing"
	if hint != "" {
		problem += "; " + hint
	}
	d.fault(d.lines[parent], field, problem)
}

func join(parent, name string) string {
	if parent == "" {
		return name
	}
	return parent + "." + name
}

// leadingZero matches a number that has another value in octal.
var leadingZero = regexp.MustCompile(`^[-+]?0+[1-9][0-9]+$`)

// decode decodes a tree into a value. Its depth is limited by the type of the
// value, so it ends even if an alias refers to itself.
func (d *Document) decode(n *yaml.Node, into reflect.Value, field string) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	d.lines[field] = n.Line
	mismatch := func(want string) { d.fault(n.Line, field, fmt.Sprintf("is %s, must be %s", describe(n, field), want)) }
	if share, ok := into.Addr().Interface().(*provisioning.Share); ok {
		if n.Kind != yaml.ScalarNode || share.UnmarshalText([]byte(n.Value)) != nil {
			mismatch("a whole number or a percentage such as 10%")
		}
		return
	}
	if (into.CanInt() || into.CanFloat()) && leadingZero.MatchString(n.Value) {
		mismatch("a number without a leading zero, which means octal in YAML")
		return
	}
	switch into.Kind() {
	case reflect.Struct:
		if n.Kind != yaml.MappingNode {
			mismatch("a mapping")
			return
		}
		fields := jsonFields(into.Type())
		d.pairs(n, field, func(key, value *yaml.Node) {
			index, known := fields[key.Value]
			if !known {
				d.fault(key.Line, join(field, key.Value), unknownField)
				return
			}
			d.decode(value, into.Field(index), join(field, key.Value))
			d.lines[join(field, key.Value)] = key.Line // the value may begin on a later line
		})
	case reflect.Slice:
		if n.Kind != yaml.SequenceNode {
			mismatch("a list")
			return
		}
		into.Set(reflect.MakeSlice(into.Type(), len(n.Content), len(n.Content)))
		for i, item := range n.Content {
			d.decode(item, into.Index(i), fmt.Sprintf("%s[%d]", field, i))
		}
	case reflect.Map: // map[string]string
		if n.Kind != yaml.MappingNode {
			mismatch("a mapping")
			return
		}
		into.Set(reflect.MakeMapWithSize(into.Type(), len(n.Content)/2))
		d.pairs(n, field, func(key, value *yaml.Node) {
			text := reflect.New(into.Type().Elem()).Elem()
			d.decode(value, text, join(field, key.Value))
			into.SetMapIndex(reflect.ValueOf(key.Value), text)
		})
	case reflect.Pointer:
		into.Set(reflect.New(into.Type().Elem()))
		d.decode(n, into.Elem(), field)
	case reflect.String:
		// Keep scalars as written: the image tag 1.10 is not 1.1.
		if n.Kind != yaml.ScalarNode || n.Tag == "!!null" || n.Style&yaml.TaggedStyle != 0 && n.Tag != "!!str" {
			mismatch("a text")
			return
		}
		into.SetString(n.Value)
	case reflect.Bool:
		if n.Tag != "!!bool" || n.Decode(into.Addr().Interface()) != nil {
			mismatch("true or false")
		}
	case reflect.Int, reflect.Int64:
		if length, err := time.ParseDuration(n.Value); err == nil && length%time.Second == 0 && strings.HasSuffix(field, "Seconds") {
			into.SetInt(int64(length / time.Second))
		} else if n.Tag != "!!int" || n.Decode(into.Addr().Interface()) != nil {
			mismatch("a whole number of at most 64 bits")
		}
	case reflect.Float64:
		if n.Tag != "!!int" && n.Tag != "!!float" || n.Decode(into.Addr().Interface()) != nil || math.IsInf(into.Float(), 0) {
			mismatch("a finite number")
		}
	default:
		panic(fmt.Sprintf("shapefile: %s is a %s", field, into.Type())) // a new type in the library
	}
}

// pairs calls yield for each entry of a mapping. Keys must be unique strings. The mapping's
// own entries override those that it merges with <<, and of two merged ones the first holds.
func (d *Document) pairs(n *yaml.Node, field string, yield func(key, value *yaml.Node)) {
	taken, visited := make(map[string]bool), make(map[*yaml.Node]bool)
	var visit func(n *yaml.Node)
	visit = func(n *yaml.Node) {
		visited[n] = true
		for _, merged := range d.ownPairs(n, field, func(key, value *yaml.Node) {
			if !taken[key.Value] {
				taken[key.Value] = true
				yield(key, value)
			}
		}) {
			if source := cmp.Or(merged.Alias, merged); source.Kind != yaml.MappingNode {
				d.fault(merged.Line, field, "<< needs a mapping, or a list of mappings")
			} else if !visited[source] {
				visit(source)
			}
		}
	}
	visit(n)
}

// ownPairs calls yield for each entry that is written in a mapping, and returns what it merges.
func (d *Document) ownPairs(n *yaml.Node, field string, yield func(key, value *yaml.Node)) (merged []*yaml.Node) {
	seen := make(map[string]int)
	for i := 0; i < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		first, twice := seen[key.Value]
		seen[key.Value] = cmp.Or(first, key.Line)
		switch {
		case key.Kind != yaml.ScalarNode || key.Tag != "!!str" && key.Tag != "!!merge":
			d.fault(key.Line, field, fmt.Sprintf("a key is %s, must be a text", describe(key, field)))
		case isSecret(field) && strings.ContainsAny(key.Value, "=:") && value.Tag == "!!null":
			d.fault(key.Line, field, "a key has no value; write NAME: value")
		case twice:
			d.fault(key.Line, join(field, key.Value), fmt.Sprintf("is a duplicate; the first is in line %d", first))
		case key.Tag != "!!merge":
			yield(key, value)
		case value.Kind == yaml.SequenceNode:
			merged = value.Content
		default:
			merged = []*yaml.Node{value}
		}
	}
	return merged
}

// isSecret reports whether a field may hold a secret, such as env and args. Faults are logged,
// so they do not repeat its value.
func isSecret(field string) bool { return strings.Contains(field, ".boot") }

func describe(n *yaml.Node, field string) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		return "a list"
	case yaml.AliasNode:
		return "an alias"
	}
	switch {
	case n.Tag == "!!null":
		return "null"
	case n.Style&yaml.TaggedStyle != 0:
		return "a value with a tag"
	case isSecret(field):
		return "a single value"
	}
	return fmt.Sprintf("%q", n.Value)
}

// jsonFields returns the index of each field of a struct by its JSON name.
func jsonFields(t reflect.Type) map[string]int {
	fields := make(map[string]int, t.NumField())
	for i := range t.NumField() {
		name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
		fields[name] = i
	}
	return fields
}
