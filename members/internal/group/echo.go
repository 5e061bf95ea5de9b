// This file finds out which members are in a list that a machine has got from an earlier process. We call that an echo. It shows
// what the earlier process knew, which an old store may lack (M23).
//
// A report has only the version of the list, but the version contains a digest of its text. So we guess a list from the machines
// on record, and vary the guess until its digest matches.

package group

import (
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// These limits keep a search below 400 lists.
const (
	maxEchoed       = 9 // the members in a guess
	maxWrongGuesses = 2 // the members whose state may differ from the guess
)

// unnamed stands for the state of a member that a list lacks.
const unnamed machine.State = ""

// Echo is what the list of a machine says about its own group.
type Echo struct {
	States map[provisioning.NodeAttemptID]machine.State // of the members that it names; nil if it cannot be read
	Newest provisioning.NodeAttemptID                   // of any group in it
}

// CountUp counts the members that were up when the list was made.
func (e Echo) CountUp() (n int) {
	for _, state := range e.States {
		if state == machine.Up {
			n++
		}
	}
	return n
}

// EchoReader turns the versions of lists into echoes. It caches its results until the guess or the sections of the needed groups
// change. Its zero value is ready to use.
type EchoReader struct {
	guess  []machine.Entry
	needed []Section
	read   map[string]Echo // by version
}

// Read returns the echo of the list with the given version. It returns the zero Echo if that list has a machine which the store
// lacks, if the needed groups have changed since by more than a suspicion, or if the search would exceed the limits above. The
// list of v has to begin with the section of its own group.
func (r *EchoReader) Read(v *View, version string) Echo {
	if len(v.List.Sections) == 0 {
		return Echo{}
	}
	guess := v.guessList()
	needed := v.List.Sections[1:]
	isSame := slices.Equal(guess, r.guess) && slices.EqualFunc(needed, r.needed, Section.equal)
	if !isSame || r.read == nil {
		// The guess is copied before the search, which changes it.
		*r = EchoReader{guess: slices.Clone(guess), needed: needed, read: make(map[string]Echo)}
	}
	echo, isRead := r.read[version]
	if !isRead && len(guess) <= maxEchoed && v.vary(guess, 0, maxWrongGuesses, version) {
		echo = Echo{States: make(map[provisioning.NodeAttemptID]machine.State), Newest: newestIn(version)}
		for _, e := range named(guess) {
			echo.States[e.Key.Attempt] = e.State
		}
	}
	r.read[version] = echo
	return echo
}

// guessList returns the obvious guess, with an entry for each machine of an earlier process. A machine is taken to be up, unless
// it has never reported to this process and its provider no longer lists it.
func (v *View) guessList() (guess []machine.Entry) {
	for _, m := range v.Machines {
		e := m.Entry
		e.State = machine.Up
		if m.IsGoneUnheard() {
			e.State = unnamed
		}
		if m.Contact.IsInherited() {
			guess = append(guess, e)
		}
	}
	return guess
}

// named returns a copy of guess without the members that the list is taken to lack.
func named(guess []machine.Entry) []machine.Entry {
	return slices.DeleteFunc(slices.Clone(guess), func(e machine.Entry) bool { return e.State == unnamed })
}

// vary searches for the list with the given version, and reports whether it has found it. It may change the states of up to
// changes entries in guess[from:]. After a success guess holds that list, and otherwise it is as before.
func (v *View) vary(guess []machine.Entry, from, changes int, version string) bool {
	sections := slices.Clone(v.List.Sections)
	sections[0] = Section{Group: v.ID, Members: named(guess)}
	if roster, _ := v.rosterOf(sections); strings.HasPrefix(version, roster) {
		return true
	}
	for i := from; i < len(guess) && changes > 0; i++ {
		was := guess[i].State
		for _, state := range [...]machine.State{unnamed, machine.Up, machine.Starting, machine.Leaving} {
			guess[i].State = state
			if state != was && v.vary(guess, i+1, changes-1, version) {
				return true
			}
		}
		guess[i].State = was
	}
	return false
}
