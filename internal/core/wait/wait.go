// Package wait is the table of the reasons for which a slot or a group does not advance.
//
// Whoever makes something wait names a [Reason], and whoever tells a person about it only reads that row. The table decides
// nothing: which steps a reason forbids is up to the function that finds it. The list in docs/waits.md is generated from it.
//
// To add a reason:
//
//  1. Add a row to slots.go, or to groups.go if a tenant gives it.
//  2. Name it. A tenant returns it with its verdict. In the root package, the explainer in driver_explain.go asks the function
//     that the pass asks, and driver_wait.go lists the result.
//  3. Add a case to internal/test/blackbox/clusters/waits and internal/test/reached, or to blackbox/members/waits for a tenant.
//  4. Run "go test ./internal/conditions/reasons -update", which writes the list of the manual.
package wait

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/conditions/action"
)

// A Reason is a row of the table. Compare reasons by their addresses, and do not modify them.
type Reason struct {
	// Name is the provisioning.Wait.Reason. Programs match it, so it may not change.
	Name string
	// For completes "it waits for".
	For     string
	EndedBy Actor
	// Stalls is the condition.Reason of a group that has not advanced for ten minutes, if this is its worst wait.
	Stalls string
	// Remedies are in the order in which to try them.
	Remedies []action.Action
	// IsFailure says that the wait is for another try of something that has failed. Its detail is the error.
	IsFailure bool
}

// An Actor is who has to do something for a wait to end.
type Actor uint8

// The actors, from the one that is easiest to wait for to the hardest.
const (
	Time    Actor = iota + 1 // the wait has an Until, unless its time limit is turned off or stands still
	Others                   // another slot or group has to advance, and has a wait of its own until then
	Outside                  // the provider, the store, the network, a machine or a tenant
	Person                   // nothing but one of the remedies ends it; the group stalls, unless package assess knows it as an obstacle
)

// A Cause is one wait.
type Cause struct {
	Reason *Reason   // nil if nothing waits
	Node   string    // the slot, or "" if the group waits as a whole
	Detail string    // for people; it has no countdown, and nobody parses it
	Until  time.Time // when the wait ends at the latest, or zero if no time limit ends it
}

// A Source is a tenant that makes its group wait in ways that no slot shows, as when it rents nothing for a while.
type Source interface {
	// Waits returns the present causes, the decisive one first.
	Waits() []Cause
}

var (
	all    []*Reason
	byName = make(map[string]*Reason)
)

// row adds a reason to the table.
func row(r Reason) *Reason {
	all = append(all, &r)
	byName[r.Name] = &r
	return &r
}

// do shortens the rows.
func do(remedies ...action.Action) []action.Action { return remedies }

// All returns the rows of the table.
func All() []*Reason { return slices.Clone(all) }

// Named returns the reason with a name, or nil.
func Named(name string) *Reason { return byName[name] }
