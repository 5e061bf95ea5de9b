// Package action lists what a person can do about a condition or a wait.
//
// The library chooses the action, and each host maps it to its own form: the status page to a button, provisiond to a command, and an
// operator to an annotation. An action has the same effect in all of them.
package action

// An Action is the condition.Remedy.Action of a remedy. Programs match these words, so none may change.
type Action string

// The actions that change the spec or the settings.
const (
	Correct       Action = "Correct"
	Undo          Action = "Undo"
	RaiseCount    Action = "RaiseCount"
	RaiseCap      Action = "RaiseCap"
	RaiseLimit    Action = "RaiseLimit"
	RaiseTimeout  Action = "RaiseTimeout"
	RaiseRate     Action = "RaiseRate"
	RaiseMax      Action = "RaiseMax"
	AddCapacity   Action = "AddCapacity"
	SetProgram    Action = "SetProgram"
	UseSwitchover Action = "UseSwitchover"
	UsePhonehome  Action = "UsePhonehome"
	AddProbe      Action = "AddProbe"
)

// The actions that the service carries out on request.
const (
	Resume          Action = "EndPause"
	Retry           Action = "Retry"
	Restart         Action = "Restart"
	RestartTogether Action = "RestartTogether"
	Confirm         Action = "Confirm"
	Drain           Action = "Drain"
	DrainPresumed   Action = "DrainPresumed"
	RenewGang       Action = "RenewGang"
	EndInspection   Action = "EndInspection"
	ReadLogs        Action = "ReadLogs"
	AdoptRun        Action = "AdoptRun"
	SupplyData      Action = "SupplyData"
	Claim           Action = "Claim"
)

// The actions that a person takes elsewhere.
const (
	CheckAccount    Action = "CheckAccount"
	CheckProvider   Action = "CheckProvider"
	CheckNetwork    Action = "CheckNetwork"
	CheckJobSystem  Action = "CheckJobSystem"
	CallLess        Action = "CallLess"
	ClearHold       Action = "ClearHold"
	SwitchOn        Action = "SwitchOn"
	Reboot          Action = "Reboot"
	Repair          Action = "Repair"
	AskProvider     Action = "AskProvider"
	RepairStore     Action = "RepairStore"
	RepairService   Action = "RepairService"
	RestoreStore    Action = "RestoreStore"
	RestoreHome     Action = "RestoreHome"
	RestoreIdentity Action = "RestoreIdentity"
)

// The last resorts, which erase data or kill work.
const (
	EndDrain Action = "EndDrain"
	Reclaim  Action = "Reclaim"
	Forget   Action = "Forget"
	GiveUp   Action = "GiveUp"
	Erase    Action = "Erase"
)
