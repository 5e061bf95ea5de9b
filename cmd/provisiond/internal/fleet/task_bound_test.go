package fleet_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
)

func TestTheMostThatARunCanCost(t *testing.T) {
	const (
		prices   = "capacity: {alternatives: [{name: a, pricePerHour: 1}, {name: b, pricePerHour: 2, shape: {zone: b}}]}"
		sidecars = "needs: [a, b]}, a: {count: 1, sidecar: true, command: a, needs: [b]}, b: {count: 1, sidecar: true, command: b"
	)
	for keys, want := range map[string]string{
		"task: {maxDuration: 6h}": `a run takes at most 6\.2 machine-hours, plus the time to deliver its outputs\. Beyond`,
		"task: {maxDuration: 6h, keepFor: 1h}, drainTimeout: 1h, count: 2": `at most 16\.3 machine-hours, plus the time to deliver its outputs\. Beyond`,
		"task: {maxDuration: 6h, outputs: out}, " + prices:                 `\(12\.40 at the highest pricePerHour\), plus the time to deliver`,
		"task: {maxDuration: 6h}, " + prices + ", " + sidecars:             `with its sidecars takes at most 18\.9 machine-hours, plus the time to deliver its outputs\. Beyond`,
		"task: {maxDuration: never}":                                       "nothing limits",
		"task: {maxDuration: 6h}, count: 0":                                "^$",
	} {
		file, err := config.Parse([]byte("version: 3\nrun: lab\nhome: {url: \"https://127.0.0.1:8443\"}\nproviders: {here: {local: {}}}\n"+
			"groups: {g: {command: train, "+keys+"}}"), "p.yaml")
		require.NoError(t, err)
		assert.Regexp(t, want, strings.Join(fleet.BoundNotes(file), "\n"), keys)
	}
}
