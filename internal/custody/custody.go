// Package custody is what the controller offers to package members alone: further rules for the machines of a keeper,
// and a way to put a forgotten machine back into its slot. Exported names would have to stay for good, and no other
// tenant knows enough to use these safely.
//
// The root package imports this one, so its types appear as type parameters.
package custody

import (
	"context"
	"time"
)

// Terms are the rules that a keeper asks for. A journal has them, so their JSON form cannot change. Each list is in order.
type Terms[Group ~string] struct {
	// HeldAtZero has the retained groups whose machines also stay at a count of 0. The store remembers them.
	HeldAtZero []Group `json:"heldAtZero,omitempty"`
	// HoldsStrays treats each orphan of a group that the shape lacks as a machine with data.
	HoldsStrays bool `json:"holdsStrays,omitzero"`
	// Returning has groups without data in which a held node comes back when its reason to leave is over.
	Returning []Group `json:"returning,omitempty"`
	// NoFallback has the groups that never go back to an earlier spec.
	NoFallback []Group `json:"noFallback,omitempty"`
}

// LastWord is asked just before each try to destroy a machine with data, unless a person has given it up or it is gone.
// It returns nil to agree. An error that wraps ErrDrainHeld puts the machine behind the gate again.
type LastWord[Key any] func(context.Context, Key) error

// Timed is a tenant whose machines may have to end their own bill.
type Timed[Boot any] interface {
	// EndAfter returns the field of that name for a create. An error becomes the result of that create.
	EndAfter(context.Context, Boot) (time.Duration, error)
}

// Revision changes whenever a record, a list of a provider, the shape or the pause may have changed.
type Revision struct {
	Passes, Generation uint64
	Paused             bool
}

// Hooks lead into the root package.
type Hooks[Config, Driver, Key, Kind any, Group ~string] struct {
	// Configure adds to the terms of a ControllerConfig, and gives it the last word for some groups.
	Configure func(*Config, Terms[Group], map[Group]LastWord[Key])
	// Adoptable returns the forgotten machines of a Stateful group that Adopt can put back, the oldest first. A key occurs
	// once for each machine that has it. A machine that is newer than the store counts from the first list on, and any
	// other once it is an orphan. The result is empty unless orphans are destroyed.
	Adoptable func(*Driver, Group) []Key
	// Forgotten returns the listed machines that were not on record when the process started, and are no orphans yet. If
	// lists lag, one of them may just have been destroyed.
	Forgotten func(*Driver) []Key
	// AwaitsList reports whether no list of a provider of the group has succeeded yet, so that an old store cannot have shown.
	AwaitsList func(*Driver, Group) bool
	// Revision lets a keeper find out cheaply that it need not read the records again.
	Revision func(*Driver) Revision
	// IsOutdated reports whether the slot of a machine is to have another spec, whether or not its turn has come.
	IsOutdated func(*Driver, Key) bool

	// These are kinds of observations, which observation.go of the root package describes.
	Adopt, Heard, Rebooted, TakeBack, Missed Kind
}

// Root holds the Hooks. The root package sets it when it is initialized.
var Root any

// Memos is a controller, or what a [MemoReader] has found.
type Memos[Record any] interface{ Memos(prefix string) []Record }

// MemoReader returns the memos of a store, and writes nothing. A run that has been torn down has none.
type MemoReader[Store, Record any] func(context.Context, Store) (Memos[Record], error)

// RootMemos holds the MemoReader. The root package sets it too.
var RootMemos any

// ArchivePrefix begins the keys of the memos that hold the files of programs. They are large, and nobody modifies them.
// So a controller does not copy them, and stores them ahead of all other changes, in small commits.
const ArchivePrefix = "members//archives/"

// PiecesPerCommit keeps such a commit below the 1.5 MiB that etcd takes by default.
const PiecesPerCommit = 16
