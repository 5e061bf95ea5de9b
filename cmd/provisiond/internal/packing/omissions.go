// This file says what is left out of an archive, and why.

package packing

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
)

// Reason says why a path is left out. The lower it is, the less the user will expect it.
type Reason int

const (
	included Reason = iota
	unpackable
	dotFile
	ofService
	ignoredByGit
	ignoredByKey
	clutter
)

func (r Reason) String() string {
	return [...]string{
		included:     "included",
		unpackable:   "a link to the outside, or a special file",
		dotFile:      "hidden",
		ofService:    "private to the service",
		ignoredByGit: "ignored by git",
		ignoredByKey: "matched by ignore",
		clutter:      "rarely needed",
	}[r]
}

// Omissions has the paths that are left out. A directory stands for all that it holds.
type Omissions map[Reason][]string

// String puts surprises first. Each reason has a list of its own, so a long one hides no other.
func (o Omissions) String() string {
	var lists []string
	for _, reason := range slices.Sorted(maps.Keys(o)) {
		lists = append(lists, fmt.Sprintf("%s (%v)", display.Paths(o[reason]), reason))
	}
	return strings.Join(lists, "; ")
}

// Why returns the reason for a path, which may lie in a directory that is left out.
func (o Omissions) Why(name string) (_ Reason, isLeftOut bool) {
	for reason, names := range o { // at most one has it
		if slices.ContainsFunc(names, func(omitted string) bool { return IsWithin(name, omitted) }) {
			return reason, true
		}
	}
	return included, false
}

// IsWithin reports whether a name of an archive is dir, or lies below it.
func IsWithin(name, dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }
