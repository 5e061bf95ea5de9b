package replicas

import (
	"errors"
	"fmt"
	"strings"

	"github.com/swactor/provisioning"
)

// answer is an error as text, or empty if there was none.
type answer struct {
	Text   string                    `json:"text,omitempty"`
	Faults []provisioning.ShapeFault `json:"faults,omitempty"`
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
	for _, sentinel := range []error{
		provisioning.ErrTeardown, provisioning.ErrRunChanged, provisioning.ErrGenerationRegressed, provisioning.ErrGenerationReused,
		provisioning.ErrGuard, provisioning.ErrUnknownSlot, provisioning.ErrUnknownGroup, provisioning.ErrForgottenMachines, provisioning.ErrStore, ErrUnknownRun,
		ErrVersion, provisioning.ErrInvalidShape} {
		if before, after, ok := strings.Cut(text, sentinel.Error()); ok {
			return fmt.Errorf("%s%w%s", before, sentinel, after)
		}
	}
	return errors.New(text)
}
