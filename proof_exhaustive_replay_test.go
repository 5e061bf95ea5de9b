//go:build proof

package provisioning_test

import (
	"fmt"
	"testing"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/sim/scenario"
	"github.com/swactor/provisioning/internal/test/verify"
)

// TestExhaustiveWaysAreReal replays paths of the exhaustive search with the real
// executor and the fake provider. They must lead to the same nodes. This shows
// that the search models both correctly.
func TestExhaustiveWaysAreReal(t *testing.T) {
	faults, n := uint8(1), 100
	if verify.Full() {
		faults, n = 3, 900
	}
	played := 0
	for i, text := range provisioning.ExhaustiveScenarios(faults, n) {
		if err := scenario.Run(fmt.Sprintf("way %d", i), text, scenario.Options{}); err != nil {
			t.Fatalf("%v\nin\n%s", err, text)
		}
		played++
	}
	verify.AtLeast(t, "ways played with the executor and the fake", played, verify.Target(900, 100))
}
