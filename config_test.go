package provisioning

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInvalidInventorySettingsAreRefused(t *testing.T) {
	for problem, config := range map[string]Config{
		"SettleTime is -1ns":   {SettleTime: -1},
		"MaxLossShare is -0.1": {MaxLossShare: -0.1},
		"MaxLossShare is 1.1":  {MaxLossShare: 1.1},
		"MaxLossShare is NaN":  {MaxLossShare: math.NaN()},
		"which is no policy":   {Orphans: OrphansReported + 1},
	} {
		_, err := NewClusterDriver(dtShape(1), config)
		require.ErrorIs(t, err, ErrInvalidConfig)
		require.ErrorContains(t, err, problem)
	}
}
