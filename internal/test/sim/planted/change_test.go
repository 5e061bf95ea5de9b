//go:build proof

package planted

import "testing"

// changeBugs each remove a safeguard that matters when a change of a program meets other trouble. A drill of the judge finds it.
var changeBugs = []judgedBug{
	{bug{"a member that has never joined waits for a majority of the slots", "members/internal/quorum/stage.go",
		"q.blocksJoins(m, c) && q.hasNeverJoined(m):", "false:"},
		"failures to converge"},
	{bug{"a forgotten machine cannot tell its program", "members/deploys_forgotten.go",
		"de.NotePrograms(&report)", "_ = report"},
		"programs that go back by themselves"},
	{bug{"a check that a command has passed does not speak for it", "members/internal/group/program_trial.go",
		"if m.Passes(v.Now) || v.hasPassedUnrecorded(m) {", "if false {"},
		"quorums broken by the library"},
	{bug{"a rank joins a round that has another program", "members/internal/group/program_release.go",
		"if !switches && v.wouldMixRound(m) {", "if false {"},
		"programs started on an older image or beside another in one round"},
	{bug{"the exits of a hand-over count against the command", "members/internal/quorum/program.go",
		"mayExitForHandover := ", "mayExitForHandover := false && "},
		"programs started on an older image or beside another in one round"},
}

func TestChangeBugsAreFound(t *testing.T) {
	const drills = "^TestAQuorumChangesItsProgram$/never_joins|^TestAChangeMeetsAnAccident$/forgotten_head|" +
		"^TestABrokenCheckCostsNoMajority$/confirmed|^TestAGangChangesItsProgram$/third_program|^TestAMemberWithAnOldImageKeepsItsCommand$/hand-over"
	findByJudge(t, drills, "planted bugs of changes that the judge finds", changeBugs)
}
