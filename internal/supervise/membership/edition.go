// This file turns the number of an edition into named rules.
//
// A program has to go on doing what it did, so the editions are frozen. There will be no further one: a change of behaviour
// that is no correction becomes an option. All other code asks for a rule, and never for the number.

package membership

// NewestEdition is the highest edition that this release knows.
const NewestEdition = 3

// Rules are the behaviours that depend on the edition. Each is off in the editions 0 to 2. Each has a row
// in the table "Versions of the file" of docs/upgrade.md. Switching one must replace no machine, and restart no command.
type Rules struct {
	// SetsOptions turns on the options of a group that a program of an earlier edition has to set one by one.
	SetsOptions bool
	// OwnsWiring lets a keeper complete the finished configuration, refuse unsafe shapes, and have the Guard judge its sizes.
	OwnsWiring bool
	// HoldsEmptiedQuorum lets a quorum with a count of 0 run on until a person erases it.
	HoldsEmptiedQuorum bool
	// KeepsQuorumKeys refuses a file of provisiond in which a quorum that has machines could not be one any more.
	KeepsQuorumKeys bool
	// ToleratesExits gives a member of a quorum whose spec has worked its tolerance after the third exit too.
	ToleratesExits bool
	// AdoptsAlways takes forgotten members of a quorum back even if new ones could replace them.
	AdoptsAlways bool
	// HoldsStrayOrphans keeps the forgotten machines of a group that the shape lacks until a person gives them up.
	HoldsStrayOrphans bool
	// PlansAwaitWork lets a planned replacement wait for the work that it would end.
	PlansAwaitWork bool
	// RetryUndoesDrains lets a retry take back any held drain that was requested, and not only one that can never end.
	RetryUndoesDrains bool
	// CountsAllFailures lets a needed group excuse the failure of a task only if one of its machines has left or rebooted.
	CountsAllFailures bool
	// PausesRestarts lets the pause before the restart of a task grow with the time for which it has worked.
	PausesRestarts bool
	// FailsWithSidecar fails a task whose sidecar does not come up.
	FailsWithSidecar bool
	// StopsRanksAlike gives a rank that leaves the same time to stop as those that stay.
	StopsRanksAlike bool
	// LooksUpSilentRanks asks the provider about a silent rank, so that a gang waits no tolerance for a machine that is gone.
	LooksUpSilentRanks bool
	// EndsWholeTry ends all that a command has started whenever the command ends, in the order of a drain.
	EndsWholeTry bool
	// SeparatesOutput keeps the output of a task apart from the lines of the scripts, and from that of its earlier runs.
	SeparatesOutput bool
	// OwnDirectory runs the commands of new specs in $PHONEHOME/work.
	OwnDirectory bool
	// DrainsAtShutdown gives a command as much time in a shutdown as its group sets for a drain.
	DrainsAtShutdown bool
	// KeepsDeadline lets the machines of a task stop its command, and end their bill, without the service.
	KeepsDeadline bool
	// PreparesForJobs sets PYTHONUNBUFFERED, and raises a task's limits on open files and locked memory.
	PreparesForJobs bool
	// HasPrograms lets the commands, variables and files of a group change in place.
	HasPrograms bool
}

// RulesOf returns the rules of an edition.
func RulesOf(edition int) Rules {
	if edition < 3 {
		return Rules{}
	}
	return Rules{
		SetsOptions:        true,
		OwnsWiring:         true,
		HoldsEmptiedQuorum: true,
		KeepsQuorumKeys:    true,
		ToleratesExits:     true,
		AdoptsAlways:       true,
		HoldsStrayOrphans:  true,
		CountsAllFailures:  true,
		PausesRestarts:     true,
		FailsWithSidecar:   true,
		StopsRanksAlike:    true,
		LooksUpSilentRanks: true,
		EndsWholeTry:       true,
		SeparatesOutput:    true,
		OwnDirectory:       true,
		KeepsDeadline:      true,
		DrainsAtShutdown:   true,
		PreparesForJobs:    true,
		HasPrograms:        true,
		PlansAwaitWork:     true,
		RetryUndoesDrains:  true,
	}
}
