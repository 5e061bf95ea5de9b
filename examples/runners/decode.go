// This file reads JSON that people type. encoding/json alone would ignore the text after a stray
// brace, or let a copied group replace the first, and Start gives the machines of a lost group back.

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"unicode/utf8"
)

// decode fills the struct that into points to. It refuses text after the end, and keys that are
// unknown, repeated, or missing although their field has the tag "required". An error names the
// line. As in encoding/json, a key of a struct may have any case, and null counts as missing.
func decode(text []byte, into any) error {
	d := document(bytes.TrimPrefix(text, []byte("\ufeff")))
	var whole json.RawMessage
	switch syntax, broken := errors.AsType[*json.SyntaxError](json.Unmarshal(d, &whole)); {
	case !utf8.Valid(d):
		return d.fault(bytes.IndexRune(d, utf8.RuneError), "the text must be UTF-8")
	case len(bytes.TrimSpace(d)) == 0:
		return errors.New("the text is empty")
	case broken:
		return d.fault(int(syntax.Offset)-1, "%w", syntax)
	}
	return d.read(value{"the text", whole, bytes.Index(d, whole)}, reflect.ValueOf(into).Elem())
}

// document is a whole text.
type document []byte

// value is a part of a document. It is valid JSON.
type value struct {
	name   string
	text   json.RawMessage
	offset int
}

func (d document) fault(offset int, format string, args ...any) error {
	return fmt.Errorf("line %d: %w", 1+bytes.Count(d[:offset], []byte("\n")), fmt.Errorf(format, args...))
}

func (d document) read(v value, into reflect.Value) error {
	switch kind := into.Kind(); {
	case string(v.text) == "null":
		return nil
	case kind == reflect.Pointer:
		into.Set(reflect.New(into.Type().Elem()))
		return d.read(v, into.Elem())
	case kind == reflect.Struct:
		return d.readStruct(v, into)
	case kind == reflect.Map:
		into.Set(reflect.MakeMap(into.Type()))
		return d.members(v, func(key string) string { return key }, func(key string, member value) error {
			element := reflect.New(into.Type().Elem()).Elem()
			err := d.read(member, element)
			into.SetMapIndex(reflect.ValueOf(key).Convert(into.Type().Key()), element)
			return err
		})
	case json.Unmarshal(v.text, into.Addr().Interface()) == nil:
		return nil
	case into.CanInt():
		return d.fault(v.offset, "%s must be a whole number of at most %d bits, without quotes", v.name, into.Type().Bits())
	}
	return d.fault(v.offset, "%s must be a %s", v.name, into.Kind())
}

func (d document) readStruct(v value, into reflect.Value) error {
	fields, found := make(map[string]reflect.Value), make(map[string]bool)
	for field, target := range into.Fields() {
		fields[strings.ToLower(field.Tag.Get("json"))] = target
	}
	err := d.members(v, strings.ToLower, func(key string, member value) error {
		if !fields[key].IsValid() {
			return d.fault(member.offset, "%s has the unknown key %s", v.name, member.name)
		}
		found[key] = string(member.text) != "null"
		return d.read(member, fields[key])
	})
	for field := range into.Type().Fields() {
		if key := field.Tag.Get("json"); err == nil && field.Tag.Get("required") != "" && !found[strings.ToLower(key)] {
			return d.fault(v.offset, "%s lacks %q", v.name, key)
		}
	}
	return err
}

// members visits the members of an object. Their keys must differ after fold.
func (d document) members(v value, fold func(string) string, visit func(key string, member value) error) error {
	in, seen := json.NewDecoder(bytes.NewReader(v.text)), make(map[string]bool)
	if first, err := in.Token(); err != nil || first != json.Delim('{') {
		return d.fault(v.offset, "%s must be an object", v.name)
	}
	for in.More() {
		var text json.RawMessage
		name, err := in.Token()
		if err := errors.Join(err, in.Decode(&text)); err != nil {
			return err
		}
		key, member := fold(name.(string)), value{fmt.Sprintf("%.64q", name), text, v.offset + int(in.InputOffset()) - len(text)}
		if seen[key] {
			return d.fault(member.offset, "%s repeats the key %s", v.name, member.name)
		}
		seen[key] = true
		if err := visit(key, member); err != nil {
			return err
		}
	}
	return nil
}
