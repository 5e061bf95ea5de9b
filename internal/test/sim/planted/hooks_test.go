//go:build proof

package planted

import "testing"

// hookBugs break the laws of the hooks of a manager. The drills of the judge find them.
var hookBugs = []judgedBug{
	{bug{"Finalize is not repeated after an Ensure that has failed", "clusters/ensure.go",
		"return unclearAt.Add(c.lateCallTime())", "return unclearAt"},
		"networks and targets that outlast their cluster"},
	{bug{"a new leader forgets the calls of the last one", "clusters/ensure.go",
		"if s.isInherited && c.manager.config.Ensure != nil {", "if false {"},
		"networks and targets that outlast their cluster"},
	{bug{"a backup goes on if its machines are unchanged", "controller_origin.go",
		"!w.ownsMore && s.isAsStored()", "s.isAsStored()"},
		"calls of a hook on a copy, or on a backup before Resume"},
	{bug{"Drain is not asked in a deletion while the store is behind", "clusters/calls.go",
		"doubts.IsBehind && s.entry.Stage == living", "doubts.IsBehind"},
		"clusters of another customer that do not come to rest"},
}

func TestHookBugsAreFound(t *testing.T) {
	findByJudge(t, "^TestHooksLeaveNothingBehind$", "planted bugs of hooks that the judge finds", hookBugs)
}
