// Package exactjson writes JSON that keeps strings that are not UTF-8.
package exactjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"
)

// exactPrefix marks an encoded string. JSON holds only UTF-8, but a provider
// may return any bytes. A string that is not UTF-8, or that begins with the
// prefix, is written as the prefix and its bytes in base64.
const exactPrefix = "\x00b64:"

// Write writes v as JSON from which Read restores every string
// exactly.
func Write(to *bytes.Buffer, v any) error {
	start := to.Len()
	encoder := json.NewEncoder(to)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		return err
	}
	if mayBeInexact(to.Bytes()[start:]) {
		to.Truncate(start)
		if err := encoder.Encode(MapTexts(reflect.ValueOf(v), exactText).Interface()); err != nil {
			return err
		}
	}
	to.Truncate(to.Len() - 1) // remove the newline
	return nil
}

// mayBeInexact reports whether JSON has a string that begins with exactPrefix, or the character U+FFFD. That is what
// encoding/json makes of invalid UTF-8, and it does not promise whether it escapes the character.
func mayBeInexact(text []byte) bool {
	return bytes.Contains(text, []byte("\ufffd")) || bytes.Contains(text, []byte(`\ufffd`)) || bytes.Contains(text, []byte(`\u0000b64:`))
}

// Read reads the output of Write.
func Read(text []byte, v any) error {
	if err := json.Unmarshal(text, v); err != nil {
		return err
	}
	if bytes.Contains(text, []byte(`\u0000b64:`)) {
		to := reflect.ValueOf(v).Elem()
		to.Set(MapTexts(to, originalText))
	}
	return nil
}

func exactText(s string) string {
	if utf8.ValidString(s) && !strings.HasPrefix(s, exactPrefix) {
		return s
	}
	return exactPrefix + base64.StdEncoding.EncodeToString([]byte(s))
}

func originalText(s string) string {
	coded, is := strings.CutPrefix(s, exactPrefix)
	original, err := base64.StdEncoding.DecodeString(coded)
	if !is || err != nil {
		return s
	}
	return string(original)
}

// MapTexts returns a copy of v with every string replaced.
func MapTexts(v reflect.Value, replace func(string) string) reflect.Value {
	to := reflect.New(v.Type()).Elem()
	switch {
	case v.Kind() == reflect.String:
		to.SetString(replace(v.String()))
	case v.Kind() == reflect.Pointer && !v.IsNil():
		to.Set(reflect.New(v.Type().Elem()))
		to.Elem().Set(MapTexts(v.Elem(), replace))
	case v.Kind() == reflect.Slice && !v.IsNil() && v.Type().Elem().Kind() != reflect.Uint8: // a json.RawMessage holds no strings to replace
		to.Set(reflect.MakeSlice(v.Type(), v.Len(), v.Len()))
		for i := range v.Len() {
			to.Index(i).Set(MapTexts(v.Index(i), replace))
		}
	case v.Kind() == reflect.Map && !v.IsNil():
		to.Set(reflect.MakeMapWithSize(v.Type(), v.Len()))
		for entry := v.MapRange(); entry.Next(); {
			to.SetMapIndex(MapTexts(entry.Key(), replace), MapTexts(entry.Value(), replace))
		}
	case v.Kind() == reflect.Struct && v.Type() != reflect.TypeFor[time.Time]():
		to.Set(v)
		mapFields(to, replace)
	default:
		return v
	}
	return to
}

// mapFields replaces the strings in those fields of a struct that JSON sees.
func mapFields(v reflect.Value, replace func(string) string) {
	for i := range v.NumField() {
		switch field := v.Field(i); {
		case field.CanSet():
			field.Set(MapTexts(field, replace))
		case v.Type().Field(i).Anonymous && field.Kind() == reflect.Struct:
			mapFields(field, replace)
		}
	}
}
