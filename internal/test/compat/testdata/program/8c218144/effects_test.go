// This file passes an effect between the builds, as a queue in front of a remote executor does.

package compat

import (
	"encoding/json"
	"testing"

	p "github.com/swactor/provisioning"
)

// TestWriteEffects sets the private fields in the only way that a program can.
func TestWriteEffects(t *testing.T) {
	want := plain(t, p.Effect{Kind: p.CreateLease, Key: p.ExternalKey{Run: "farm", Node: "w-2", Attempt: 7}, Lease: "m1"}).(map[string]any)
	want["spec"] = map[string]any{"index": 2, "shape": p.NodeShape{Image: "v1"}, "boot": p.BootSpec{Env: map[string]string{"A": "b"}}}
	for _, flag := range []string{"repeats", "held", "retained", "undrained"} {
		want[flag] = true
	}
	text, err := json.Marshal(want)
	must(t, err)
	var effect p.Effect
	must(t, json.Unmarshal(text, &effect))
	same(t, "effect", plain(t, want), plain(t, effect))
	save(t, "effect.json", effect)
}

func TestReadEffects(t *testing.T) {
	var written any
	var effect p.Effect
	load(t, "effect.json", &written)
	load(t, "effect.json", &effect)
	same(t, "effect", written, plain(t, effect))
}
