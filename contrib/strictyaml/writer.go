// This file writes the tree of a document as JSON.

package strictyaml

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// maxDepth limits the nesting of aliases, which the parser's own limit does not see.
const maxDepth = 100

// writer writes JSON. Its line only moves forward, so the copy of an anchored value stays in
// the line of its alias.
type writer struct {
	text   []byte
	line   int                 // of the end of text
	open   map[*yaml.Node]bool // the lists and mappings that are being read
	merged int                 // entries that merges have visited, even if they were not written

	path   []string                 // of the value that is being written
	isText func(path []string) bool // may be nil
}

func (w *writer) moveTo(line int) {
	for ; w.line < line; w.line++ {
		w.text = append(w.text, '\n')
	}
}

// enter marks a list or a mapping as being read. Call leave afterwards.
func (w *writer) enter(n *yaml.Node) error {
	switch {
	case w.open[n]:
		return faultAt(n.Line, "an anchor contains an alias of itself")
	case len(w.open) >= maxDepth:
		return faultAt(n.Line, fmt.Sprintf("values are nested more than %d deep", maxDepth))
	case n.ShortTag() != "!!seq" && n.ShortTag() != "!!map":
		return faultAt(n.Line, tagProblem)
	}
	w.open[n] = true
	return nil
}

func (w *writer) leave(n *yaml.Node) { delete(w.open, n) }

// checkSize ends a small file whose aliases would expand to a huge one.
func (w *writer) checkSize() error {
	if len(w.text)+w.merged > maxSize {
		return faultAt(w.line, fmt.Sprintf("the file expands to more than %d bytes; use fewer aliases", maxSize))
	}
	return nil
}

func resolve(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

func (w *writer) value(n *yaml.Node) error {
	if err := w.checkSize(); err != nil {
		return err
	}
	switch n = resolve(n); n.Kind {
	case yaml.SequenceNode:
		return w.list(n)
	case yaml.MappingNode:
		return w.mapping(n)
	}
	return w.scalar(n)
}

// member writes the value of a key or an index.
func (w *writer) member(step string, n *yaml.Node) error {
	w.path = append(w.path, step)
	err := w.value(n)
	w.path = w.path[:len(w.path)-1]
	return err
}

func (w *writer) list(n *yaml.Node) error {
	if err := w.enter(n); err != nil {
		return err
	}
	defer w.leave(n)
	w.text = append(w.text, '[')
	for i, item := range n.Content {
		if i > 0 {
			w.text = append(w.text, ',')
		}
		w.moveTo(item.Line)
		if err := w.member(strconv.Itoa(i), item); err != nil {
			return err
		}
	}
	w.text = append(w.text, ']')
	return nil
}

func (w *writer) mapping(n *yaml.Node) error {
	entries, err := w.entries(n)
	if err == nil {
		err = w.enter(n)
	}
	if err != nil {
		return err
	}
	defer w.leave(n)
	w.text = append(w.text, '{')
	for i, e := range entries {
		if i > 0 {
			w.text = append(w.text, ',')
		}
		w.moveTo(e.line)
		w.quote(e.key)
		w.text = append(w.text, ':')
		if err := w.member(e.key, e.value); err != nil {
			return err
		}
	}
	w.text = append(w.text, '}')
	return nil
}

// entry is a key of a mapping with its value.
type entry struct {
	key   string
	value *yaml.Node
	line  int // of the key, or of the << that has merged it
}

// entries returns the entries of a mapping in the order of their lines. Its own keys override
// merged ones, and of two merged mappings the first holds; see https://yaml.org/type/merge.html.
func (w *writer) entries(n *yaml.Node) (all []entry, err error) {
	if err := w.enter(n); err != nil {
		return nil, err
	}
	defer w.leave(n)
	lines := make(map[string]int) // of the keys that are taken
	for i := 0; i < len(n.Content); i += 2 {
		key, line := resolve(n.Content[i]), n.Content[i].Line
		if key.Kind != yaml.ScalarNode {
			return nil, faultAt(line, "a key must be a text; quote a value that begins with {{")
		}
		if first, taken := lines[key.Value]; taken {
			return nil, faultAt(line, fmt.Sprintf("a key is repeated; the first is in line %d, so remove or rename one", first))
		}
		lines[key.Value] = line
	}
	for i := 0; i < len(n.Content); i += 2 {
		key, value, line := resolve(n.Content[i]), n.Content[i+1], n.Content[i].Line
		if key.ShortTag() != "!!merge" {
			all = append(all, entry{key.Value, value, line})
			continue
		}
		merged, err := w.merge(resolve(value), line)
		if err != nil {
			return nil, err
		}
		for _, e := range merged {
			if _, taken := lines[e.key]; !taken {
				all, lines[e.key] = append(all, entry{e.key, e.value, line}), line
			}
		}
	}
	return all, nil
}

// merge returns the entries of all mappings that the << in a line names.
func (w *writer) merge(value *yaml.Node, line int) (all []entry, err error) {
	sources := []*yaml.Node{value}
	if value.Kind == yaml.SequenceNode {
		sources = value.Content
	}
	for _, source := range sources {
		if source = resolve(source); source.Kind != yaml.MappingNode {
			return nil, faultAt(line, "<< needs a mapping, or a list of mappings")
		}
		entries, err := w.entries(source)
		if err != nil {
			return nil, err
		}
		all, w.merged = append(all, entries...), w.merged+1+len(entries)
		if err := w.checkSize(); err != nil {
			return nil, err
		}
	}
	return all, nil
}

const tagProblem = "tags are not supported; quote a text that begins with !"

// bareFraction matches a number such as .5, which JSON spells with a zero.
var bareFraction = regexp.MustCompile(`^\.\d+$`)

func (w *writer) scalar(n *yaml.Node) error {
	switch tag := n.ShortTag(); {
	case n.Style&yaml.TaggedStyle != 0 && tag != "!!str":
		return faultAt(n.Line, tagProblem)
	case tag == "!!null":
		w.text = append(w.text, "null"...)
	case w.isText != nil && w.isText(w.path):
		w.quote(n.Value)
	case tag == "!!bool":
		w.text = append(w.text, strings.ToLower(n.Value)...)
	case tag == "!!float" && bareFraction.MatchString(n.Value):
		w.text = append(w.text, "0"+n.Value...)
	case (tag == "!!int" || tag == "!!float") && json.Valid([]byte(n.Value)):
		w.text = append(w.text, n.Value...)
	default:
		w.quote(n.Value)
	}
	return nil
}

func (w *writer) quote(text string) {
	quoted, _ := json.Marshal(text) // it takes every string
	w.text = append(w.text, quoted...)
}
