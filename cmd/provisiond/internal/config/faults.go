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
	path   string // for messages
	dir    string // absolute
	text   []byte // in UTF-8
	doc    *provisioning.Document
	values any // the whole text as decoded JSON, which tells a written 0 from a key that is left out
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

// shortTolerance names the limit itself, because the file has no key for the check interval from which the library derives it.
const shortTolerance = "is too short; write 3m or more, because each machine is checked once a minute, and one missed check must not replace it"

// Locate gives lines to the faults of a [provisioning.ShapeError], such as those that a controller gets
// from its providers. It also does so for a run that is torn down, and returns any other error as it is.
func (f *File) Locate(err error) error {
	if errors.Is(err, provisioning.ErrTeardown) {
		return f.Errorf("run", "%w", err)
	}
	refused, ok := errors.AsType[*provisioning.ShapeError](err)
	if !ok {
		return err
	}
	var faults []Fault
	for _, fault := range refused.Faults {
		if fault.Field == "health.toleranceSeconds" { // Parse has refused its other mistakes
			fault.Problem = shortTolerance
		}
		faults = append(faults, f.source.faultOf(keyOf(fault), fault.Problem))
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
	case f.Field == "groupId", f.Field == "":
		return join("groups", string(f.Group))
	}
	return join("groups", string(f.Group)) + "." + GroupKey(f.Field)
}

// GroupKey returns the key within a group of the file from which a field of its spec comes.
func GroupKey(field string) string {
	switch {
	case strings.HasPrefix(field, "boot.env"):
		return strings.TrimPrefix(field, "boot.")
	case strings.HasPrefix(field, "boot"):
		return "command"
	}
	return field
}

// The key of a provider's or a job system's field is its name with a lower-case first letter, except for these.
var (
	settingKeys = map[string]string{"URL": "url", "AppID": "appId", "SSHKey": "sshKey", "Organization": "scope", "Subnetwork": "subnet"}
	secretKeys  = map[string]string{"Token": "tokenFile", "APIKey": "tokenFile", "AppKey": "appKeyFile"}
)

// locate returns the key that a provider or a job system has refused, and why. object is the path of its settings.
func locate(object string, err error) (key string, why error) {
	refused, ok := errors.AsType[*provisioning.SettingError](err)
	if !ok {
		return object, err
	}
	if key, isSecret := secretKeys[refused.Field]; isSecret {
		return object + "." + key, errors.New("its content " + refused.Problem)
	}
	key = cmp.Or(settingKeys[refused.Field], strings.ToLower(refused.Field[:1])+refused.Field[1:])
	return object + "." + key, errors.New(refused.Problem)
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
