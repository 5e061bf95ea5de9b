// This file keeps lists of machines that have not changed out of the journal.

package provisioning

import (
	"slices"
	"time"
)

// journalSameList stands for the machines of the last full list of the same providers.
type journalSameList struct {
	// Shift is added to each CreatedAt that is set. The driver's clock drifts against the
	// time of day, in which providers date their machines.
	Shift time.Duration `json:"shift,omitempty"`
}

// shifted returns a machine of the full list as the later list has it.
func (s journalSameList) shifted(m Machine) Machine {
	if !m.CreatedAt.IsZero() {
		m.CreatedAt = m.CreatedAt.Add(s.Shift)
	}
	return m
}

// fullLists has the last full list in a journal for each set of providers.
type fullLists []*Listing

// last returns the entry for the providers of l. A new entry has no machines.
func (f *fullLists) last(l *Listing) *Listing {
	for _, last := range *f {
		if slices.Equal(last.Providers, l.Providers) {
			return last
		}
	}
	last := &Listing{Providers: l.Providers}
	*f = append(*f, last)
	return last
}

// shorten returns the line for an observation, which it may change.
func (f *fullLists) shorten(o *Observation) journalLine {
	l := o.Listing
	if l == nil {
		return journalLine{Deliver: o}
	}
	last, same := f.last(l), journalSameList{}
	if i := slices.IndexFunc(l.Machines, func(m Machine) bool { return !m.CreatedAt.IsZero() }); i >= 0 && i < len(last.Machines) {
		same.Shift = l.Machines[i].CreatedAt.Sub(last.Machines[i].CreatedAt)
	}
	if len(l.Machines) == 0 || !slices.EqualFunc(last.Machines, l.Machines, func(old, m Machine) bool { return same.shifted(old) == m }) {
		last.Machines = l.Machines
		return journalLine{Deliver: o}
	}
	o.Listing = new(*l)
	o.Listing.Machines = nil
	return journalLine{Deliver: o, SameList: &same}
}

// restore puts the machines back that shorten has left out of a line.
func (f *fullLists) restore(line *journalLine) {
	switch l := line.Deliver.Listing; {
	case l == nil:
	case line.SameList == nil:
		f.last(l).Machines = l.Machines
	default:
		for _, m := range f.last(l).Machines {
			l.Machines = append(l.Machines, line.SameList.shifted(m))
		}
	}
}
