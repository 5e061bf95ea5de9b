// This file derives a JSON Schema from the types that the reader fills.
//
// Beside its json tag, a field may have these:
//
//	doc       the description that an editor shows
//	required  "true" if the key can never be left out
//	enum      the allowed values, with commas
//	name      the entry of nameForms that a text, or each key of a map, has to match
//	verbatim  "true" if a text may look like a number, and still needs no quotes
//
// The schema judges each key alone. Rules between keys are left to Parse, which can explain them.

package config

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/format/strictjson"
)

// Schema returns the JSON Schema of the file. It follows draft 7, which editors support best.
func Schema() ([]byte, error) {
	text, err := json.MarshalIndent(fileSchema(), "", "  ")
	if err != nil {
		return nil, err
	}
	return append(text, '\n'), nil
}

// schema has the keywords of JSON Schema that the file needs. Each applies only to values of its own type, so one
// schema can describe a key that is a text or a list.
type schema struct {
	Dialect     string    `json:"$schema,omitempty"`
	Description string    `json:"description,omitempty"`
	Types       jsonTypes `json:"type,omitempty"`
	Enum        []any     `json:"enum,omitempty"`
	Const       *int      `json:"const,omitempty"`
	AnyOf       []*schema `json:"anyOf,omitempty"`
	Pattern     string    `json:"pattern,omitempty"`
	Advice      string    `json:"patternErrorMessage,omitempty"` // an extension, which editors show in place of the pattern
	Items       *schema   `json:"items,omitempty"`

	Required   []string           `json:"required,omitempty"`
	Properties map[string]*schema `json:"properties,omitempty"`
	Names      *schema            `json:"propertyNames,omitempty"`
	Others     any                `json:"additionalProperties,omitempty"` // false, or the *schema of the values of a map
}

type jsonType string

const (
	jsonString  jsonType = "string"
	jsonInteger jsonType = "integer"
	jsonNumber  jsonType = "number"
	jsonBoolean jsonType = "boolean"
	jsonArray   jsonType = "array"
	jsonObject  jsonType = "object"
)

type jsonTypes []jsonType

// MarshalJSON writes a single type without a list, because editors choose their completion by that.
func (t jsonTypes) MarshalJSON() ([]byte, error) {
	if len(t) == 1 {
		return json.Marshal(t[0])
	}
	return json.Marshal([]jsonType(t))
}

// verbatim are the types of a text that needs no quotes, because it is read as it is typed.
var verbatim = jsonTypes{jsonString, jsonNumber, jsonBoolean}

// fileSchema returns a tree that its callers share, and must not modify.
var fileSchema = sync.OnceValue(func() *schema {
	s := schemaOf(reflect.TypeFor[fileKeys]())
	s.Dialect = "http://json-schema.org/draft-07/schema#"
	s.Description = `The configuration of provisiond. "provisiond check" also examines how the keys fit together.`
	return s
})

// at returns the schema of the value at a path of keys and indexes, or nil if there can be none.
func (s *schema) at(path ...string) *schema {
	if s == nil || len(path) == 0 {
		return s
	}
	ofMap, _ := s.Others.(*schema)
	return cmp.Or(s.Properties[path[0]], ofMap, s.Items).at(path[1:]...)
}

// isVerbatim reports whether 1.10 or True at a path of the file is that text.
func isVerbatim(path []string) bool {
	s := fileSchema().at(path...)
	return s != nil && slices.Equal(s.Types, verbatim)
}

// selfDescribing is a type that is not written as its kind suggests. A type with its own UnmarshalJSON needs this method.
type selfDescribing interface{ schema() *schema }

func schemaOf(t reflect.Type) *schema {
	switch value := reflect.New(t).Interface().(type) {
	case selfDescribing:
		return value.schema()
	case *time.Duration:
		return &schema{AnyOf: []*schema{durationText(), {Types: jsonTypes{jsonInteger}, Const: new(0)}}}
	case *provisioning.Share:
		return &schema{Types: jsonTypes{jsonInteger, jsonString}, Pattern: `^ *[+-]?\d+ *%? *$`, Advice: "Use a number of machines, or a percentage such as 25%."}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return schemaOf(t.Elem())
	case reflect.Struct:
		return schemaOfStruct(t)
	case reflect.Map:
		return &schema{Types: jsonTypes{jsonObject}, Others: schemaOfElement(t.Elem())}
	case reflect.Slice:
		return &schema{Types: jsonTypes{jsonArray}, Items: schemaOfElement(t.Elem())}
	case reflect.String:
		return &schema{Types: jsonTypes{jsonString}}
	case reflect.Bool:
		return &schema{Types: jsonTypes{jsonBoolean}}
	case reflect.Int, reflect.Int64:
		return &schema{Types: jsonTypes{jsonInteger}}
	case reflect.Float64:
		return &schema{Types: jsonTypes{jsonNumber}}
	}
	panic("config: no schema for the type " + t.String())
}

// schemaOfElement makes the texts of a list or a map verbatim, such as arguments and variables. The value of a key is
// not: "healthCommand: false" is meant to turn a check off, and must not run the program false.
func schemaOfElement(t reflect.Type) *schema {
	if t.Kind() == reflect.String {
		return &schema{Types: verbatim}
	}
	return schemaOf(t)
}

func schemaOfStruct(t reflect.Type) *schema {
	s := &schema{Types: jsonTypes{jsonObject}, Properties: make(map[string]*schema), Others: false}
	fields := strictjson.KeysOf(t)
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		field := t.FieldByIndex(fields[key])
		tag := cmp.Or(libraryTags[t][key], field.Tag)
		s.Properties[key] = schemaOfField(key, field.Type, tag)
		if tag.Get("required") == "true" {
			s.Required = append(s.Required, key)
		}
	}
	return s
}

func schemaOfField(key string, t reflect.Type, tag reflect.StructTag) *schema {
	s := schemaOf(t)
	switch name, isName := nameForms[tag.Get("name")]; {
	case isName && t.Kind() == reflect.Map:
		s.Names = &schema{Pattern: name.Pattern + "|^<<$", Advice: name.Advice} // editors check the names before they merge
	case isName:
		s.Pattern, s.Advice = name.Pattern, name.Advice
	case tag.Get("verbatim") == "true":
		s.Types = verbatim
	case tag.Get("enum") != "":
		for value := range strings.SplitSeq(tag.Get("enum"), ",") {
			s.Enum = append(s.Enum, value)
		}
	case strictjson.CountsSeconds(key):
		s = durationText()
		s.Types = append(s.Types, jsonInteger)
	}
	s.Description = tag.Get("doc")
	return s
}

var nameForms = map[string]schema{
	"run":      {Pattern: runPattern.String(), Advice: "Use at most 40 letters, digits, hyphens and underscores."},
	"entry":    {Pattern: namePattern.String(), Advice: "Use at most 20 lower-case letters, digits and hyphens, with a letter first."},
	"variable": {Pattern: variablePattern.String(), Advice: "Use letters, digits and underscores, with no digit first."},
}

func durationText() *schema {
	return &schema{Types: jsonTypes{jsonString}, Pattern: strictjson.DurationPattern, Advice: "Use a duration with its unit, such as 90s, 10m, 6h or 2d."}
}
