// This file gives each mistake its line.

package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

// Fault is one mistake in a file.
type Fault struct {
	File    string
	Line    int
	Key     string // a path such as groups.gpu.jobs.max; empty for the whole file
	Problem string // what is wrong; the remedy
}

func (f Fault) String() string {
	if f.Key == "" {
		return fmt.Sprintf("%s:%d: %s", f.File, f.Line, f.Problem)
	}
	return fmt.Sprintf("%s:%d: %s: %s", f.File, f.Line, f.Key, f.Problem)
}

// Error has the mistakes of a file, in the order of their lines. It wraps [provisioning.ErrInvalidConfig].
type Error struct{ Faults []Fault }

// Error returns a line for each fault.
func (e *Error) Error() string {
	lines := make([]string, len(e.Faults))
	for i, f := range e.Faults {
		lines[i] = f.String()
	}
	return strings.Join(lines, "\n")
}

func (*Error) Unwrap() error { return provisioning.ErrInvalidConfig }

// source is where a configuration comes from.
type source struct {
	path string // for messages
	dir  string // absolute
	doc  *provisioning.Document
}

func (s *source) faultOf(key, problem string) Fault {
	return Fault{s.path, s.doc.Line(key), key, problem}
}

func (s *source) errorf(key, format string, args ...any) error {
	return fmt.Errorf("%s:%d: %s: %w", s.path, s.doc.Line(key), key, fmt.Errorf(format, args...))
}

// Errorf returns an error that begins with the file, the line and the key. A key is a path such as
// "home.url" or "groups.gpu.shape.image". If the file lacks it, the line is that of the nearest key
// around it. The format may wrap an error with %w.
func (f *File) Errorf(key, format string, args ...any) error {
	return f.source.errorf(key, format, args...)
}

// Locate gives lines to the faults of a [provisioning.ShapeError], such as those that a controller gets
// from its providers. It returns any other error as it is.
func (f *File) Locate(err error) error {
	refused, ok := errors.AsType[*provisioning.ShapeError](err)
	if !ok {
		return err
	}
	var faults []Fault
	for _, fault := range refused.Faults {
		faults = append(faults, f.source.faultOf(keyOf(fault), Reword(fault.Problem)))
	}
	return sorted(faults)
}

// keyOf returns the key of the file from which a field of the shape comes.
func keyOf(f provisioning.ShapeFault) string {
	switch {
	case f.Position < 0 && f.Field == "runId":
		return "run"
	case f.Position < 0:
		return f.Field
	case strings.HasPrefix(f.Field, "boot.env"):
		return join("groups", string(f.Group)) + strings.TrimPrefix(f.Field, "boot")
	case strings.HasPrefix(f.Field, "boot"):
		return join("groups", string(f.Group)) + ".command"
	case f.Field == "groupId", f.Field == "":
		return join("groups", string(f.Group))
	}
	return join("groups", string(f.Group)) + "." + f.Field
}

// join returns the path of a name that the user has chosen, as [provisioning.Document] spells it.
func join(path, name string) string {
	quoted := fmt.Sprintf("%.64q", name)
	return path + "." + quoted[1:len(quoted)-1]
}

func sorted(faults []Fault) error {
	if len(faults) == 0 {
		return nil
	}
	slices.SortStableFunc(faults, func(a, b Fault) int { return cmp.Compare(a.Line, b.Line) })
	return &Error{faults}
}
