// This file makes sure that the states of a suite have the fields that they are meant to check.

package compat

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/swactor/provisioning/contrib/boltstore"
)

// expectStored expects that each pattern matches a line of what this build has written. The lines are "KEY VALUE" for a
// record of a store, "state TEXT" for the state JSON, and "journal TEXT". Each build is the writer once, so this also
// finds a renamed field whose loss the other build would survive in these states.
func expectStored(t *testing.T, suites []suite, patterns ...string) {
	var written strings.Builder
	for _, u := range suites {
		for _, state := range u.states {
			store, err := boltstore.Open(copyOf(t, state.name) + "/fleet.db")
			must(t, err)
			for _, record := range recordsOf(t, store) {
				fmt.Fprintf(&written, "%s %s\n", record.Key, record.Value)
			}
			must(t, store.Close())
			fmt.Fprintf(&written, "state %s\n", read(t, state.name+"/state.json"))
			for line := range strings.Lines(string(read(t, state.name+"/journal.jsonl"))) {
				written.WriteString("journal " + line)
			}
		}
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)^" + pattern).MatchString(written.String()) {
			t.Errorf("no state has %s", pattern)
		}
	}
}
