// This file reads a service's own file, in which the parts of a shape stand between other settings.

package provisioning

import (
	"strings"

	"github.com/swactor/provisioning/internal/strictjson"
)

// Document knows where the values of a text are. Use it to give a line to the faults that you find
// yourself, such as those of [ClusterShape.Validate].
//
// A path names a value by its keys and indexes, as in "groups.gpu.capacity.alternatives[1].name".
// The empty path is the whole text.
type Document struct{ read *strictjson.Document }

// DocumentFault is one fault that [ParseDocument] has found.
type DocumentFault struct {
	Path    string `json:"path"`
	Line    int    `json:"line"`    // from 1
	Problem string `json:"problem"` // such as `is not a known key; did you mean "surge"?`
}

// ParseDocument fills your own type from JSON, as strictly as [ParseShape] reads a shape. Use it for
// a file that has a [NodeShape], a [Rollout] or other parts of a shape among its settings. To read
// YAML, convert it with contrib/strictyaml first, which keeps the lines.
//
// The keys are the json tags of T, with their exact case. A time.Duration is a text such as "6h".
// The keys of a map must be strings, or have an UnmarshalText method. Embed no pointers in T.
//
// It returns up to 20 faults in the order of the text, and stops reading at the last. After a fault,
// use the value only to look for further ones. No fault repeats a value, which may be a secret,
// unless the UnmarshalJSON or UnmarshalText of its type does. ParseDocument does not validate: build
// a [ClusterShape] from the parts, and call its Validate.
func ParseDocument[T any](text []byte, into *T) (*Document, []DocumentFault) {
	read := strictjson.Read(text, into, documentRules)
	var faults []DocumentFault
	for _, f := range read.Faults {
		faults = append(faults, DocumentFault{Path: f.Path, Line: f.Line, Problem: f.Problem})
	}
	return &Document{read}, faults
}

// Line returns the line of the value at a path. If the text lacks that value, it returns the line of
// the nearest value around it, where the key would have to be added.
func (d *Document) Line(path string) int { return d.read.Line(path) }

// Keys returns the keys of the object at a path, in the order of the text. That is the order which
// a map forgets, and it tells a key that is set to zero from one that is left out.
func (d *Document) Keys(path string) []string { return d.read.Keys(path) }

var documentRules = strictjson.Rules{
	Required: shapeRules.Required,
	Secret:   func(string) bool { return true },
	// The numbers of the caller's own settings may be negative.
	Range: func(path string, number float64) string {
		key := path[strings.LastIndexByte(path, '.')+1:]
		for _, f := range new(NodeShape).floats() {
			if f.field == "shape."+key {
				return shapeRules.Range(f.field, number)
			}
		}
		return ""
	},
}
