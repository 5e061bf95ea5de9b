package basics_test

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestEveryPolicyFaultIsListed(t *testing.T) {
	err := provisioning.RetryPolicy{InitialDelay: -2, MaxDelay: -3, Jitter: 2, OperationTimeout: -4,
		OperationTimeouts:     map[provisioning.OperationKind]time.Duration{99: -5, provisioning.DestroyLease: -6, provisioning.CreateLease: -7, 8: 1},
		EndpointProbeInterval: -8, StableAfter: -9, MaxRetryAfter: -10}.Validate()
	require.EqualError(t, err, "provisioning: invalid retry policy: "+strings.Join([]string{
		"InitialDelay is -2ns, must be positive",
		"MaxDelay is -3ns, must not be below InitialDelay -2ns",
		"Jitter is 2, must be below 1",
		"OperationTimeout is -4ns, must be positive",
		"OperationTimeouts[CreateLease] is -7ns, must not be negative",
		"OperationTimeouts[DestroyLease] is -6ns, must not be negative",
		"OperationTimeouts names operation 8, which does not exist",
		"OperationTimeouts names operation 99, which does not exist",
		"OperationTimeouts[unknown(99)] is -5ns, must not be negative",
		"EndpointProbeInterval is -8ns, must be positive",
		"StableAfter is -9ns, must be positive",
		"MaxRetryAfter is -10ns, must be positive",
	}, "; "))
}

func TestInvalidInventorySettingsAreRefused(t *testing.T) {
	for problem, config := range map[string]provisioning.Config{
		"SettleTime is -1ns":   {SettleTime: -1},
		"MaxLossShare is -0.1": {MaxLossShare: -0.1},
		"MaxLossShare is 1.1":  {MaxLossShare: 1.1},
		"MaxLossShare is NaN":  {MaxLossShare: math.NaN()},
		"which is no policy":   {Orphans: provisioning.OrphansReported + 1},
	} {
		_, err := provisioning.NewClusterDriver(shapeOf(1), config)
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		require.ErrorContains(t, err, problem)
	}
}
