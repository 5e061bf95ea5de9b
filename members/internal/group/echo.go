// This file reads the list that a machine has got from another process.
//
// A report has only the version of that list, but the version has a digest of the text. So a process can find out whom the list
// names, by trying those that can be made of the machines on record.

package group

import (
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// These keep a search below 400 lists.
const (
	maxEchoed       = 9
	maxWrongGuesses = 2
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

// EchoReader remembers its results for as long as they would be the same. Its zero value is ready.
type EchoReader struct {
	guess  []machine.Entry
	needed []Section
	read   map[string]Echo // by version
}

// Read fails for a list that has a machine which the store lacks, or that differs too much from the obvious guess: that the members
// which the provider lists are up, and that the others are gone.
func (r *EchoReader) Read(v *View, version string) Echo {
	if len(v.List.Sections) == 0 {
		return Echo{}
	}
	guess, needed := v.guessList(), v.List.Sections[1:]
	isSame := slices.Equal(guess, r.guess) && slices.EqualFunc(needed, r.needed, Section.equal)
	if !isSame || r.read == nil {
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

// guessList has an entry for each machine of an earlier process.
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

func named(guess []machine.Entry) []machine.Entry {
	return slices.DeleteFunc(slices.Clone(guess), func(e machine.Entry) bool { return e.State == unnamed })
}

// vary changes the states of up to changes entries from an index on, until the list has the version. It reports whether it has.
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
