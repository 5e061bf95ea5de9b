//go:build proof

package planted

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// A judgedBug has the offence that it has to cause, or another text of the failure.
type judgedBug struct {
	bug
	offence string
}

// quorumBugs are found by the drills of the judge, which are part of its short form.
var quorumBugs = []judgedBug{
	{bug{"a majority is counted without the empty slots", "members/internal/quorum/stage.go",
		"return stages[stage](q, m)", "q.Slots = min(q.Slots, len(q.Machines))\n\t\treturn stages[stage](q, m)"},
		"quorums broken by the library"},
	{bug{"each member seems to have applied the list", "members/internal/group/steady.go",
		"func (v *View) HasApplied(m *machine.Machine) bool {", "func (v *View) HasApplied(m *machine.Machine) bool {\n\tif m != nil {\n\t\treturn true\n\t}\n"},
		"quorums broken by the library"},
	{bug{"a member is steady at its first good check", "members/internal/group/steady.go",
		"return max(SteadyTime, v.minReady)", "return 0"},
		"quorums broken by the library"},
	{bug{"a failed hand-over counts", "members/internal/quorum/handover.go",
		"m.Report.Handover == machine.HandoverDone", "(m.Report.Handover == machine.HandoverDone || m.Report.Handover == machine.HandoverFailed)"},
		"disks destroyed before their hand-over"},
	{bug{"any report of a loss opens the gate", "state_fold.go",
		"case o.Checked: // See Controller.Lost.", "default:"},
		"majorities of disks destroyed"},
	{bug{"a retained group is not held without its keeper", "controller_drain.go",
		"return errHeldAtZero", "return nil"},
		"majorities of disks destroyed"},
}

// maskedBugs cause no offence in the drills, mostly because a second safeguard keeps the disk. So each has a test of its own.
var maskedBugs = []testedBug{
	// The disks are counted again before SIGTERM.
	{bug{"a sick member leaves one less than a majority", "members/internal/quorum/stage.go",
		"case c.steady < c.majority:", "case c.steady < c.majority-1:"},
		"./members/internal/quorum", "TestAMemberLeavesOnlyIfTheOthersCanSpareIt"},
	// The loss of founders that have never passed a check is a known one, and few stories meet it.
	{bug{"a silent founder loses its disk although no majority reports", "members/internal/quorum/census.go",
		"reporting > q.Slots/2 &&", "reporting >= 0 &&"},
		"./members", "TestSilentFoundersKeepTheirDisksWhenTheirBootsTimeOut"},
	// The record of each machine also says that it has data.
	{bug{"a program without a group forgets that it is retained", "driver_data.go",
		"range stored.Retained {", "range stored.Retained[:0] {"},
		"./members", "TestTheStoreRemembersThatAQuorumIsRetained"},
}

func TestQuorumBugsAreFound(t *testing.T) {
	findByJudge(t, "^TestProp_Clusters$/drills", "planted bugs of quorums that the judge finds", quorumBugs)
	findByTests(t, maskedBugs)
}

// A testedBug has the test that has to fail.
type testedBug struct {
	bug
	pkg, test string
}

// findByTests only checks in its short form that the bugs apply to the source.
func findByTests(t *testing.T, bugs []testedBug) {
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) {
			if overlay := b.overlay(t); verify.Full() {
				run := exec.Command("go", "test", "-vet=off", unoptimized, "-overlay", overlay, b.pkg, "-run", "^"+b.test+"$")
				run.Dir = root
				out, err := run.CombinedOutput()
				require.Error(t, err, "%s is not found", b.name)
				require.Contains(t, string(out), "--- FAIL: "+b.test)
			}
		})
	}
}

// findByJudge runs the short form of some tests of the judge with each bug. Its own short form only checks that the bugs
// apply to the source.
func findByJudge(t *testing.T, tests, figure string, bugs []judgedBug) {
	found := 0
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) {
			overlay := b.overlay(t)
			if !verify.Full() {
				return
			}
			run := exec.Command("go", "test", "-tags", "proof", "-vet=off", unoptimized, "-overlay", overlay, "./internal/test/sim/judge", "-run", tests)
			run.Dir = root
			out, err := run.CombinedOutput()
			require.Error(t, err, "%s is not found", b.name)
			require.Contains(t, string(out), b.offence)
			found++
		})
	}
	verify.Exactly(t, figure, found, verify.Target(len(bugs), 0))
}
