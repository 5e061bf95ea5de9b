// This file defines what a store remembers about the service that has it. controller_origin.go
// compares that with the present service.

package provisioning

import (
	"slices"

	"github.com/swactor/provisioning/internal/core/seam"
)

// placeOf returns the zero Place for a store that cannot tell.
func placeOf(store Store) Place {
	if placed, tells := store.(PlacedStore); tells {
		return placed.Place()
	}
	return Place{}
}

// An origin describes the service that has a run. What the service cannot tell is empty.
type origin struct {
	Homes []string `json:"homes,omitempty"` // see seam.Home.Names; sorted
	Place Place    `json:"place,omitzero"`
}

// A storeAge says whether a store is known to be old, and what follows from that.
type storeAge string

const (
	ageCurrent storeAge = ""

	// These two hold the controller, unless the machines are just as the store has them. A person
	// ends both. ageSuspected comes from another cluster on the same store, and also ends when the
	// manager is given a Spec.
	ageBackup    storeAge = "backup"
	ageSuspected storeAge = "suspected"

	// ageSettling holds nothing, but the records of some machines may still be out of date.
	ageSettling storeAge = "settling"
)

// holds reports whether the orders in a store of this age must not be carried out yet.
func (a storeAge) holds() bool { return a == ageBackup || a == ageSuspected }

// A storedOrigin is what a run remembers about where it has been. The stores of earlier releases have
// the zero value.
type storedOrigin struct {
	// Owner is the last origin that was known to have the machines.
	Owner origin `json:"owner,omitzero"`

	// Proven is the last move that a machine of this run has proven. It lets the other clusters of a
	// manager go on even if the process ends before they have stored that move.
	Proven seam.Move `json:"proven,omitempty"`

	// Age takes the backup with the mark SeenMark into account, and as many restores without a mark
	// as Restores says; see seam.Evidence.Restores.
	Age      storeAge `json:"age,omitempty"`
	SeenMark string   `json:"seenMark,omitempty"`
	Restores uint64   `json:"restores,omitempty"`
}

func (o *storedOrigin) equal(other *storedOrigin) bool {
	sameOwner := o.Owner.Place == other.Owner.Place && slices.Equal(o.Owner.Homes, other.Owner.Homes)
	sameAge := o.Age == other.Age && o.SeenMark == other.SeenMark && o.Restores == other.Restores
	return sameOwner && sameAge && o.Proven == other.Proven
}
