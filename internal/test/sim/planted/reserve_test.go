//go:build proof

package planted

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// reserveBugs are found by the judge. Each has the kind of its stories, and the offence that it has to cause.
var reserveBugs = []struct {
	bug
	kind, offence string
}{
	{bug{"a stop without a clear answer is repeated", "internal/scaling/reserve/calls.go",
		"return errors.Is(err, provisioning.ErrStillWorking) ||",
		"return errors.Is(err, provisioning.ErrAmbiguous) || errors.Is(err, provisioning.ErrStillWorking) ||"},
		"pool", "jobs or secrets given to a machine of the reserve"},
	{bug{"a new process uses a machine that was stopping", "internal/scaling/reserve/memo.go",
		"\tswitch m.State {\n", "\tswitch m.State {\n\tcase Stopping:\n\t\tm.State = Running\n"},
		"pool", "jobs or secrets given to a machine of the reserve"},
	{bug{"lists call stopped machines dead", "internal/scaling/reserve/hiding.go",
		"listed.Dead, listed.Silent = false, false", "listed.Silent = false"},
		"pool", "stopped machines given up without a reason"},
	{bug{"a start without capacity gives its machine up", "internal/scaling/reserve/calls.go",
		"return errors.Is(err, provisioning.ErrRejected) && (", "return errors.Is(err, provisioning.ErrLeaseLost) && ("},
		"pool", "stopped machines given up without a reason"},
	{bug{"an enrolled machine is stopped", "agents/size.go",
		"sizing.Load{Free: places, IdleSince: m.idleSince", "sizing.Load{Free: places, MayStop: true, IdleSince: m.idleSince"},
		"scaler", "stopped machines with a secret or a registration"},
}

// dearReserveBugs cost only money, so the judge has no offence for them.
var dearReserveBugs = []testedBug{
	{bug{"a stopped machine that runs is kept", "internal/scaling/reserve/term.go",
		"settled && !listed.Dead", "settled && !listed.Dead && listed.Silent"},
		"./internal/scaling/reserve", "TestV4_SomebodyStartsOrDeletesAMachine"},
	{bug{"failed stops never suspend the reserve", "internal/scaling/reserve/term.go",
		"maxFailures = 3", "maxFailures = 3000"},
		"./internal/scaling/reserve", "TestV6_MachinesThatCannotBeStopped"},
}

// TestReserveBugsAreFound only checks in its short form that the bugs apply to the source.
func TestReserveBugsAreFound(t *testing.T) {
	findByTests(t, dearReserveBugs)
	found := 0
	for _, b := range reserveBugs {
		if overlay := b.overlay(t); verify.Full() {
			run := exec.Command("go", "test", "-tags", "proof", "-vet=off", unoptimized, "-overlay", overlay, "./internal/test/sim/judge",
				"-run", "^TestProp_Reserve$/"+b.kind, "-stories", "100")
			run.Dir = root
			out, err := run.CombinedOutput()
			require.Error(t, err, "%s is not found", b.name)
			require.Regexp(t, `-story \d+: `+b.offence, string(out), b.name)
			found++
		}
	}
	verify.Exactly(t, "planted bugs of the reserve that the judge finds", found, verify.Target(len(reserveBugs), 0))
}
