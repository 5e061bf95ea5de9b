// This file has the JSON that the library gives to a user to keep. The scenarios cover the states and journals of a controller.

package stores

import (
	"encoding/json"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// The first schema of the journal was written by a driver without a store, so no scenario has it.
func TestDriverWithoutAStore(t *testing.T) {
	for _, file := range fixture.Released(t, "driver.json.gz") {
		kept := fixture.Decode[struct {
			State   json.RawMessage
			Journal journal
		}](t, file.Content)
		expectWholeState(t, kept.State)
		expectWholeBill(t, kept.Journal)
	}
}

// An effect may wait in a queue in front of a remote executor. Only its JSON can set its private fields.
func TestEffect(t *testing.T) {
	record := func(t *testing.T) json.RawMessage {
		effect := p.Effect{Kind: p.CreateLease, Key: p.ExternalKey{Run: run, Node: "w-2", Attempt: 7}, Lease: "m1"}
		fields := fixture.Decode[map[string]any](t, fixture.Encode(t, effect))
		fields["spec"] = map[string]any{"index": 2, "shape": p.NodeShape{Image: "v1"}, "boot": p.BootSpec{Env: map[string]string{"A": "b"}}}
		for _, flag := range []string{"repeats", "held", "retained", "undrained"} {
			fields[flag] = true
		}
		effect = fixture.Decode[p.Effect](t, fixture.Encode(t, fields))
		fixture.Whole(t, "effect", fields, effect)
		return fixture.Encode(t, effect)
	}
	fixture.Each(t, "effect.json", record, func(t *testing.T, kept json.RawMessage) {
		fixture.Whole(t, "effect", kept, fixture.Decode[p.Effect](t, kept))
	})
}
