package provisioning

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWhoIsToBlameForALostSpotMachine(t *testing.T) {
	for why, row := range map[string]struct {
		f             failure
		ready, notice bool
		excused       uint32
		want          culprit
		cause         FailureCause
	}{
		"a call or a report":            {f: failure{symptom: reportedGone}, excused: 5, want: presumablyTheProvider},
		"once too often":                {f: failure{symptom: reportedGone}, excused: 6, want: theSpec},
		"a list":                        {f: failure{symptom: confirmedGone}, excused: 5, want: presumablyTheProvider, cause: Interrupted},
		"a list, however often":         {f: failure{symptom: confirmedGone}, excused: 6, want: theProvider, cause: Interrupted},
		"as announced":                  {f: failure{symptom: reportedGone}, notice: true, want: theProvider, cause: Interrupted},
		"for lack of capacity":          {f: failure{symptom: reportedGone, cause: OutOfCapacity}, want: theProvider, cause: OutOfCapacity},
		"for an invalid spec":           {f: failure{symptom: reportedGone, cause: InvalidSpec}, want: theSpec, cause: InvalidSpec},
		"a report about a ready node":   {f: failure{symptom: reportedGone}, ready: true, want: theSpec},
		"a list without its ready node": {f: failure{symptom: confirmedGone}, ready: true, want: theProvider, cause: Interrupted},
	} {
		n, _, now := nodeReadyFor(t, time.Minute)
		spec := n.template.spec
		spec.Shape.Interruptible = true
		n.template, n.ready = spec.template(), row.ready
		n.group.rolloutState.excusedLosses = row.excused
		if row.notice {
			n.mutableRareState().loss.leaseEndsAt = now
		}
		require.Equal(t, row.want, n.blame(leavesLost.rule(), row.f, now, now), why)
		require.Equal(t, row.cause, n.failureCause(leavesLost.rule(), row.f, now), why)
	}
}

func TestAnAgentThatExitsDuringItsBootIsNoInterruption(t *testing.T) {
	for exit, want := range map[string]specOutcome{"": isExcused, "1": hasFailed} {
		n, _, now := nodeReadyFor(t, 0)
		spec := n.template.spec
		spec.Shape.Interruptible = true
		n.template, n.ready = spec.template(), false
		require.Empty(t, n.foldLost(&Observation{Kind: NodeLost, Exit: exit}, exactPolicy(), now))
		require.Equal(t, want, n.specOutcome, "exit %q", exit)
	}
}
