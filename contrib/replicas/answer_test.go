package replicas

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestAnswer(t *testing.T) {
	require.NoError(t, newAnswer(nil).err())
	invalid := &provisioning.ShapeError{Faults: []provisioning.ShapeFault{{Field: "count", Problem: "is odd"}}}
	for _, c := range []struct{ given, wraps error }{
		{invalid, provisioning.ErrInvalidShape},
		{fmt.Errorf("%w: too many", provisioning.ErrGuard), provisioning.ErrGuard},
		{fmt.Errorf("incomplete: %w: 3", provisioning.ErrForgottenMachines), provisioning.ErrForgottenMachines},
		{provisioning.ErrUnknownSlot, provisioning.ErrUnknownSlot},
		{provisioning.ErrTeardown, provisioning.ErrTeardown},
		{errors.New("other"), nil},
	} {
		old := *newAnswer(c.given)
		old.Is = "" // as an earlier release answers
		for _, got := range []error{newAnswer(c.given).err(), old.err()} {
			require.EqualError(t, got, c.given.Error())
			if c.wraps != nil {
				require.ErrorIs(t, got, c.wraps)
			}
		}
	}
}

func TestAnAnswerWrapsWhatTheErrorWrapsWhateverItSays(t *testing.T) {
	quoting := newAnswer(fmt.Errorf("%w: the last update has said: %v", provisioning.ErrGuard, provisioning.ErrTeardown)).err()
	require.ErrorIs(t, quoting, provisioning.ErrGuard)
	require.NotErrorIs(t, quoting, provisioning.ErrTeardown)

	long := strings.Repeat("x", maxAnswerText)
	require.ErrorIs(t, newAnswer(fmt.Errorf("%s: %w: %[1]s", long, provisioning.ErrStore)).err(), provisioning.ErrStore)
}

// During a deploy, the replica that asks may be of an earlier release than the one that answers.
func TestATeardownIsStoredInTheWordsOfTheReleases(t *testing.T) {
	require.Equal(t, "provisioning: the run was torn down or is being torn down; a new cluster needs another RunID", newAnswer(provisioning.ErrTeardown).Text)
}
