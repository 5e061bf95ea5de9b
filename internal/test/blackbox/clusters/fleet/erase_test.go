// This file checks that a quorum which has been erased gets new founders, however quickly a program takes the steps.

package fleet

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

// The keeper looks at its group once a second, and also when Erase wakes it, which may be before the machines are given up. That
// depends on the scheduler, so each story has many rounds.
func TestAnErasedQuorumGetsFoundersAtOnce(t *testing.T) {
	verify.Slow(t)
	for _, waits := range []bool{false, true} {
		t.Run(fmt.Sprintf("with a wait: %v", waits), func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				var founders atomic.Int32
				w.Exec = func(ctx context.Context, p *memberstest.Process) int {
					if p.Args[0] == "db" {
						if p.Env["SWACTOR_FOUNDING"] == "1" {
							founders.Add(1)
						}
						<-ctx.Done()
					}
					return 0
				}
				w.Start()
				for round := range 60 {
					w.reach(database(3), "acme")
					require.EqualValues(t, 3, founders.Swap(0), "round %d", round)

					require.NoError(t, w.Put("acme", database(0)))
					require.NoError(t, members.Erase(w.Process, w.get("acme").Controller, "db"))
					if waits {
						_, err := w.Await("acme")
						require.NoError(t, err)
					}
				}
			})
		})
	}
}
