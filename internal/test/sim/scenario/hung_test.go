package scenario

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestHungCallKeepsNoMachine lets each call that cannot make a machine hang
// forever and ends its node in every possible way. The machine is destroyed,
// the next attempt becomes ready, and the late answer of the call changes
// nothing. The runner also checks G3 and the invariants, and that no goroutine
// is left.
func TestHungCallKeepsNoMachine(t *testing.T) {
	// The call hangs as soon as the node gets there. A cancel hangs when the
	// node is deleted.
	hung := []struct{ operation, config, script, outcome string }{
		{"lookup", "", "script w-0 create ok-no-endpoint", "hang"},
		{"start", "", "", "hang"},
		{"start", "", "", "done-hang"},
		{"converge", "", "", "hang"},
		{"cancel", "bootstrap=manual", "", "hang"},
		{"cancel", "bootstrap=manual", "", "done-hang"},
	}
	ends := []struct {
		name    string
		lines   []string
		replace bool // another attempt follows
	}{
		{"scaled away", []string{"shape 2 w:0@img1 x:1@img1"}, false},
		{"group removed", []string{"shape 2 x:1@img1"}, false},
		{"drift", []string{"shape 2 w:1@img2 x:1@img1"}, true},
		{"failed", []string{"advance 20m"}, true}, // the stage deadline has passed
		{"replaced", []string{"replace w-0"}, true},
		{"lost", []string{"event w-0 lost"}, true},
		{"torn down", []string{"teardown"}, false},
	}
	for _, h := range hung {
		for _, end := range ends {
			if h.operation == "cancel" && end.name == "lost" {
				continue // a dead machine has no session to cancel
			}
			for _, config := range []string{"", "max-in-flight=1"} {
				t.Run(strings.Join([]string{h.operation, h.outcome, end.name, config}, "/"), func(t *testing.T) {
					lines := []string{
						"config " + h.config + " " + config,
						h.script,
						"script w-0 " + h.operation + " " + h.outcome,
						"shape 1 w:1@img1 x:1@img1",
						"advance 1s",
					}
					lines = append(lines, end.lines...)
					// 5 tries of 30 s and the waits between them, for a
					// convergence call and then for the cancel behind it.
					lines = append(lines, "advance 15m")
					if !end.replace {
						lines = append(lines, "expect w-0 gone", "expect live w-0 0")
					} else {
						if h.config != "" {
							lines = append(lines, "event w-0 joined", "event w-0 closed")
						}
						lines = append(lines, "expect w-0 ready=true", "expect live w-0 1", "expect created w-0 2")
					}
					lines = append(lines, "release w-0 "+h.operation+" ok", "advance 1h") // it hung until now
					if end.replace {
						lines = append(lines, "expect w-0 ready=true", "expect live w-0 1", "expect created w-0 2")
					}
					require.NoError(t, Run("", text(lines...), Options{}))
				})
			}
		}
	}
}
