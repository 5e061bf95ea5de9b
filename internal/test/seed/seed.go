// Package seed makes rapid draw the same values in every run, so that a test fails only after a change.
// Each package whose tests use rapid imports it for that effect.
//
// RAPID_SEED or -rapid.seed chooses another seed, and 0 a random one.
package seed

import (
	"flag"
	"os"

	_ "pgregory.net/rapid" // defines the flag
)

func init() {
	if os.Getenv("RAPID_SEED") != "" {
		return
	}
	if err := flag.Set("rapid.seed", "1"); err != nil {
		panic(err)
	}
}
