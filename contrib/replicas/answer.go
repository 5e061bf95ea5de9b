package replicas

import (
	"cmp"
	"errors"
	"strings"

	"github.com/swactor/provisioning"
)

// answer is an error as text, or empty if there was none.
type answer struct {
	Text   string                    `json:"text,omitempty"`
	Faults []provisioning.ShapeFault `json:"faults,omitempty"`

	// Is names the sentinel that the error wraps, or is noSentinel. It is empty in the answers of earlier releases.
	Is string `json:"is,omitempty"`
}

const noSentinel = "other"

// sentinels has the errors that a caller can test an answer for. An answer names the first that it wraps. The names are stored.
var sentinels = []struct {
	name string
	err  error
}{
	{"teardown", provisioning.ErrTeardown},
	{"run-changed", provisioning.ErrRunChanged},
	{"generation-regressed", provisioning.ErrGenerationRegressed},
	{"generation-reused", provisioning.ErrGenerationReused},
	{"guard", provisioning.ErrGuard},
	{"unknown-slot", provisioning.ErrUnknownSlot},
	{"unknown-group", provisioning.ErrUnknownGroup},
	{"forgotten-machines", provisioning.ErrForgottenMachines},
	{"store", provisioning.ErrStore},
	{"unknown-run", ErrUnknownRun},
	{"version", ErrVersion},
	{"invalid-shape", provisioning.ErrInvalidShape},
}

// The limits of an answer, which must fit into etcd. An error may quote the whole request.
const (
	maxAnswerText = 8 << 10 // bytes
	maxFaultText  = 512
	maxFaults     = 100
)

// storedTeardown stands for ErrTeardown in etcd. Replicas of earlier releases know that error only by this text.
const storedTeardown = "provisioning: the run was torn down or is being torn down; a new cluster needs another RunID"

// shorten leaves out the middle of a text that has more than limit bytes.
func shorten[T ~string](text T, limit int) T {
	if len(text) <= limit {
		return text
	}
	return T(strings.ToValidUTF8(string(text[:limit/2]+"..."+text[len(text)-limit/2:]), ""))
}

func newAnswer(err error) *answer {
	a := &answer{}
	if invalid, ok := errors.AsType[*provisioning.ShapeError](err); ok {
		for _, f := range invalid.Faults[:min(len(invalid.Faults), maxFaults)] {
			f.Group, f.Field, f.Problem = shorten(f.Group, maxFaultText), shorten(f.Field, maxFaultText), shorten(f.Problem, maxFaultText)
			a.Faults = append(a.Faults, f)
		}
	}
	if err != nil {
		a.Text = shorten(strings.Replace(err.Error(), provisioning.ErrTeardown.Error(), storedTeardown, 1), maxAnswerText)
		a.Is = nameOfSentinel(func(sentinel error) bool { return errors.Is(err, sentinel) })
	}
	return a
}

// err returns the error for the caller. It wraps the same sentinel.
func (a *answer) err() error {
	if a.Text == "" {
		return nil
	}
	if a.Faults != nil {
		return &provisioning.ShapeError{Faults: a.Faults}
	}
	text := strings.Replace(a.Text, storedTeardown, provisioning.ErrTeardown.Error(), 1)
	name := cmp.Or(a.Is, sentinelOfOldAnswer(text))
	for _, sentinel := range sentinels {
		if sentinel.name == name {
			return answeredError{text, sentinel.err}
		}
	}
	return errors.New(text)
}

// nameOfSentinel returns the name of the first sentinel that matches.
func nameOfSentinel(matches func(error) bool) string {
	for _, sentinel := range sentinels {
		if matches(sentinel.err) {
			return sentinel.name
		}
	}
	return noSentinel
}

// sentinelOfOldAnswer is for a leader of an earlier release, which answers only with the text.
func sentinelOfOldAnswer(text string) string {
	return nameOfSentinel(func(sentinel error) bool { return strings.Contains(text, sentinel.Error()) })
}

// An answeredError has the text of the leader's error, and wraps the same sentinel.
type answeredError struct {
	text     string
	sentinel error
}

func (e answeredError) Error() string { return e.text }
func (e answeredError) Unwrap() error { return e.sentinel }
