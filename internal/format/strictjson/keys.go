// This file finds the keys of a struct, and the nearest one to a wrong key.

package strictjson

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// KeysOf returns the index of each field of a struct by its key.
func KeysOf(t reflect.Type) map[string][]int {
	keys := make(map[string][]int)
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.IsExported() && name != "-" && (name != "" || !f.Anonymous) {
			keys[cmp.Or(name, f.Name)] = f.Index
		}
	}
	return keys
}

// advice says what to write instead of a key that a struct does not have. meant is the path
// of the key that it suggests, from the struct on, or empty.
func advice(wrong string, t reflect.Type) (text, meant string) {
	keys := KeysOf(t)
	names := slices.Sorted(maps.Keys(keys))
	typed := strings.NewReplacer("_", "", "-", "", " ", "").Replace(strings.ToLower(fmt.Sprintf("%.64s", wrong)))
	nearest, least := "", 0
	for _, name := range names {
		if inner := t.FieldByIndex(keys[name]).Type; inner.Kind() == reflect.Struct && KeysOf(inner)[wrong] != nil {
			return fmt.Sprintf("it belongs in %q", name), name + "." + wrong
		}
		lower := strings.ToLower(name)
		edits := distance(typed, lower)
		near := edits <= max(2, len(name)/3) || len(typed) > 2 && (strings.Contains(typed, lower) || strings.Contains(lower, typed))
		if near && (nearest == "" || edits < least) {
			nearest, least = name, edits
		}
	}
	if nearest == "" {
		return "the keys here are " + strings.Join(names, ", "), ""
	}
	return fmt.Sprintf("did you mean %q?", nearest), nearest
}

// distance returns the Levenshtein distance in bytes.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0]++
		for j := range len(b) {
			if a[i] != b[j] {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], min(diagonal, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
