// This file lets the owner of a keeper keep a quorum from founding a database.

package membership

// Objection says why the founders of a quorum have to wait. Its zero value lets them start.
type Objection struct {
	Why string
	// NeedsPerson says that a database which the store has forgotten is in the way.
	NeedsPerson bool
}
