// Package tag says which of our own messages a text is, so that no code has to recognize the text.
//
// Whoever makes such a message sets its tag. The tag travels beside the text, in an error of [Mark] or in a field, and is
// stored with it. Only the records of earlier releases lack tags; state_untagged.go in the root package reads those.
package tag

import (
	"errors"
	"slices"
)

// A Tag is one of the constants below. Its number and its name are stored, so add new ones at the end.
type Tag uint8

const (
	// None is the tag of every other text.
	None Tag = iota

	// These are for the last error of a node.

	NoAddressYet  // a look-up has succeeded, and has said why the machine has no address yet
	NoJoinYet     // the backend has said why the agent has not joined yet
	NoTurn        // the call was not made, because our own rate limiter gave it no turn
	Stopped       // a stop of the service has cut the call off
	StoppedInLine // both of these: the stop came while the call was waiting for its turn
	SeemsOffline  // a drain was left out, because the provider answers neither lists nor look-ups
	PutOff        // a tenant cannot begin the drain yet, and nothing has failed

	// These are for the reason of a loss, of a failure or of a halt.

	ListedDead    // the provider lists the machine as dead
	ListedAsUnfit // the job system lists the agent in a state for which its scaler suspects it
	BootTimeout   // the boot has reached its BootstrapTimeout
	Shortage      // no machine with the new spec could be had

	// These are for the hold of a drain. Any other hold has the words of a tenant.

	AwaitsProxies  // a machine without data waits until its proxies have dropped it; this ends if the tenant goes
	DataUnasked    // the machine may have data, and its tenant has not answered yet
	DataTenantBusy // the tenant of a machine with data has answered ErrStillWorking
	DataRetained   // its group has data, and is missing from the shape
	DataHeldAtZero // its group has data and a count of 0, which does not erase it
	DataFlagged    // the machine is marked as having data, and its group is no longer Stateful
	TenantGone     // the tenant that has begun the hold is no longer configured

	// LimiterStuck is for a last error. It is like NoTurn, but counts as a failure, because the limiter lets no call through at all.
	LimiterStuck

	// These are for the reason of a suspicion, and of the failure that follows from it.

	ByService // the user's service has accused the machine, so its good reports and checks do not refute that
	ByTenant  // a keeper or a scaler suspects the machine, and has no more exact tag

	// These are for a drain that a hook of the service holds. They are in the order of their strength.

	AwaitsEnsure // the lists show the machine as leaving, and no Ensure has succeeded since
	HookAsked    // Drain has yet to answer
	HookFails    // it has returned an error
	HookWorks    // that error is an ErrStillWorking
	HookHolds    // it is an ErrDrainHeld
)

var names = [...]string{
	None: "none", NoAddressYet: "NoAddressYet", NoJoinYet: "NoJoinYet", NoTurn: "NoTurn", Stopped: "Stopped",
	StoppedInLine: "StoppedInLine", SeemsOffline: "SeemsOffline", PutOff: "PutOff",
	ListedDead: "ListedDead", ListedAsUnfit: "ListedAsUnfit", BootTimeout: "BootTimeout", Shortage: "Shortage",
	AwaitsProxies: "AwaitsProxies", DataUnasked: "DataUnasked", DataTenantBusy: "DataTenantBusy", DataRetained: "DataRetained",
	DataHeldAtZero: "DataHeldAtZero", DataFlagged: "DataFlagged", TenantGone: "TenantGone", LimiterStuck: "LimiterStuck",
	ByService: "ByService", ByTenant: "ByTenant",
	AwaitsEnsure: "AwaitsEnsure", HookAsked: "HookAsked", HookFails: "HookFails", HookWorks: "HookWorks", HookHolds: "HookHolds",
}

// String returns the name of the tag.
func (t Tag) String() string { return names[Known(t)] }

// MarshalText returns the name of the tag.
func (t Tag) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText parses the name of a tag. It reads an unknown name as no tag, because a later release may have written it.
func (t *Tag) UnmarshalText(text []byte) error {
	*t = Tag(max(slices.Index(names[:], string(text)), 0))
	return nil
}

// Known returns t, or None if t is not one of the constants.
func Known(t Tag) Tag {
	if int(t) >= len(names) {
		return None
	}
	return t
}

// IsStop reports whether a stop of the service has cut a call off. That is no failure that a person has to know of.
func IsStop(t Tag) bool { return t == Stopped || t == StoppedInLine }

// BlamesOwnLimiter reports whether a call has failed, or has been put off, at our own rate limiter.
func BlamesOwnLimiter(t Tag) bool { return GotNoTurn(t) || t == LimiterStuck }

// GotNoTurn reports whether a call never got past our own rate limiter, so that the provider is not to blame.
func GotNoTurn(t Tag) bool { return t == NoTurn || t == StoppedInLine }

// IsOfHook reports whether a hold is that of a hook of the service.
func IsOfHook(t Tag) bool { return AwaitsEnsure <= t && t <= HookHolds }

// Mark returns an error that wraps err, has its text, and carries t.
func Mark(t Tag, err error) error { return &marked{t, err} }

type marked struct {
	tag Tag
	err error
}

func (m *marked) Error() string { return m.err.Error() }
func (m *marked) Unwrap() error { return m.err }

// Of returns the tag of the outermost result of [Mark] that err wraps, or None.
func Of(err error) Tag {
	if m, ok := errors.AsType[*marked](err); ok {
		return m.tag
	}
	return None
}
