// This file has the reasons that a keeper, a pool, a scaler or a manager gives.

package wait

import "github.com/swactor/provisioning/internal/conditions/action"

// The reasons for which commands wait for each other.
var (
	NeededGroup = row(Reason{Name: "NeededGroup", For: "a group that it needs",
		EndedBy: Others, Stalls: "MembersWait", Remedies: do(action.ReadLogs)})
	Users = row(Reason{Name: "Users", For: "a group that needs it",
		EndedBy: Others, Stalls: "MembersWait", Remedies: do(action.ReadLogs)})
	OtherMembers = row(Reason{Name: "OtherMembers", For: "other members of its group",
		EndedBy: Others, Stalls: "MembersWait", Remedies: do(action.ReadLogs)})
	Proxies = row(Reason{Name: "Proxies", For: "its proxies to stop using it",
		EndedBy: Time, Stalls: "DrainHeld", Remedies: do(action.ReadLogs)})
)

// The reasons for which a keeper waits for a machine.
var (
	Report = row(Reason{Name: "Report", For: "a report of its machine",
		EndedBy: Outside, Stalls: "SeemLost", Remedies: do(action.CheckNetwork, action.SwitchOn)})
	Command = row(Reason{Name: "Command", For: "its command to work",
		EndedBy: Outside, Stalls: "MachinesFail", Remedies: do(action.ReadLogs)})
	CommandExits = row(Reason{Name: "CommandExits", For: "its command to stop exiting", IsFailure: true,
		EndedBy: Outside, Stalls: "CommandExits", Remedies: do(action.ReadLogs)})
	Steady = row(Reason{Name: "Steady", For: "its command to stay healthy",
		EndedBy: Time, Stalls: "MachinesFail", Remedies: do(action.ReadLogs)})
	Fetch = row(Reason{Name: "Fetch", For: "its machine to fetch the program",
		EndedBy: Outside, Stalls: "MachinesFail", Remedies: do(action.Repair, action.CheckNetwork)})
	Outputs = row(Reason{Name: "Outputs", For: "the delivery of its outputs",
		EndedBy: Outside, Stalls: "DrainHeld", Remedies: do(action.Repair, action.GiveUp)})
	Handover = row(Reason{Name: "Handover", For: "its leave command to succeed",
		EndedBy: Outside, Stalls: "DrainHeld", Remedies: do(action.ReadLogs, action.Repair)})
)

// The pauses between the tries of a task or a gang.
var (
	TaskPause = row(Reason{Name: "TaskPause", For: "the next try of its command", IsFailure: true,
		EndedBy: Time, Stalls: "MachinesFail", Remedies: do(action.ReadLogs)})
	GangRests = row(Reason{Name: "GangRests", For: "its next try to become complete",
		EndedBy: Time, Stalls: "MachinesFail", Remedies: do(action.ReadLogs, action.Retry)})
)

// The reasons for which a quorum keeps a member that has to leave although the spec still has a place for it, as after a drain.
// Their group is blocked, and these rows leave out the remedy of undoing a change.
var (
	OnlyCopy = row(Reason{Name: "OnlyCopy", For: "a health check that passes, because its disk may have data",
		EndedBy: Person, Stalls: "DataRetained", Remedies: do(action.Correct, action.Retry, action.Erase)})
	NoSpare = row(Reason{Name: "NoSpare", For: "a successor, because its quorum can spare no member",
		EndedBy: Person, Stalls: "NoSpareMember", Remedies: do(action.UseSwitchover, action.Retry, action.GiveUp)})
)

// The reasons for which a pool or a scaler rents less than its jobs need.
var (
	AtMaximum = row(Reason{Name: "AtMaximum", For: "a job to end, because the group is at its maximum",
		EndedBy: Others, Stalls: "AtMaximum", Remedies: do(action.RaiseMax)})
	AtCap = row(Reason{Name: "AtCap", For: "a job to end, because another machine would exceed the spending cap",
		EndedBy: Others, Stalls: "SpendingCap", Remedies: do(action.RaiseCap)})
	Yields = row(Reason{Name: "Yields", For: "the jobs of another group, which need its room",
		EndedBy: Others, Stalls: "NoCapacity", Remedies: do(action.RaiseCap, action.AddCapacity)})
	JobSystem = row(Reason{Name: "JobSystem", For: "the job system to work", IsFailure: true,
		EndedBy: Outside, Stalls: "JobSystemFails", Remedies: do(action.CheckJobSystem)})
	Unassigned = row(Reason{Name: "Unassigned", For: "the job system to give the jobs to its agents",
		EndedBy: Outside, Stalls: "JobSystemFails", Remedies: do(action.CheckJobSystem, action.ReadLogs)})
)
