// This file names the private groups that have a witness; see pass_witness.go in the root package.

package seam

import "strings"

// witnessSuffix has a slash, which no group of a shape has. Stores and the labels of machines have it, so it cannot change.
const witnessSuffix = "/witness"

// WitnessGroup returns the group of a witness that has a spec of the given group.
func WitnessGroup(group string) string { return group + witnessSuffix }

// WitnessedGroup is the inverse of WitnessGroup. It returns false for any other group.
func WitnessedGroup[Group ~string](group Group) (Group, bool) {
	witnessed, isWitness := strings.CutSuffix(string(group), witnessSuffix)
	return Group(witnessed), isWitness
}

// IsWitness reports whether a slot is that of a witness.
func IsWitness[Slot ~string](slot Slot) bool {
	return strings.HasSuffix(string(slot), witnessSuffix+"-0")
}
