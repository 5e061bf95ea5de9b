package provisioning

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A backend may test the machine in its last call, while its session goes on to report a good end.
func TestOnlyASuccessMakesANodeReadyAfterAPlainError(t *testing.T) {
	smokeTest := errors.New("the smoke test has failed")
	for name, report := range map[string]Observation{
		"the session closes":    {Kind: BootstrapClosed},
		"the session converges": {Kind: BootstrapProgress, Stage: BootstrapStageConverged},
	} {
		for _, recovers := range []bool{true, false} {
			var journal bytes.Buffer
			s := newDriverStory(t, Config{Journal: &journal}, groupWithImage("w", 1, "v1"))
			s.climb(BootstrapConvergenceObserved)
			for range maxConvergenceRetries {
				s.endBecause(BootstrapConvergenceObserved, smokeTest)
				s.say(report)
				m := mustFindNode(t, s.d, "w-0")
				require.Equal(t, StageSwactorJoined, m.Record.Stage, name)
				require.NoError(t, s.d.Snapshot().Check())
				require.Contains(t, explanationOf(t, s.d, "w-0", s.now), "could not confirm the join: the smoke test has failed")
				s.now = s.now.Add(20 * time.Second)
				s.drive()
			}

			if recovers {
				s.end(BootstrapConvergenceObserved, ClassNone)
				require.True(t, s.d.Converged(1), name)
			} else {
				s.endBecause(BootstrapConvergenceObserved, smokeTest)
				require.Equal(t, "could not confirm the join: the smoke test has failed", mustFindNode(t, s.d, "w-0").Record.FailedReason, name)
			}
			replayed, err := Replay(&journal)
			require.NoError(t, err)
			require.NoError(t, replayed.Difference)
		}
	}
}

// The journals of earlier releases have no cause for a plain error, so they replay as refusals.
func TestWhichErrorsOfTheLastCallEndTheAttemptAtOnce(t *testing.T) {
	plain := errors.New("no")
	for _, err := range []error{Rejected(plain), RetryAfter(Rejected(plain), time.Second), LeaseLost(plain), ErrQuota} {
		s := newDriverStory(t, Config{}, groupWithImage("w", 1, "v1"))
		s.climb(BootstrapConvergenceObserved)
		s.endBecause(BootstrapConvergenceObserved, err)
		require.NotEmpty(t, mustFindNode(t, s.d, "w-0").Record.FailedReason, "%#v", err)
	}
}
