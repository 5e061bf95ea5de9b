// This file has the note about groups that lack health.maxUnreplaced.

package config

import "slices"

// UnlimitedLossNotes returns a note for each group that could lose many working machines to a faulty check or a bad program.
//
// The service checks every group, but the limit does not help them all. A quorum lets one member go at a time anyway, a gang
// or a task cannot work with a part of its machines, and the usual limit allows a group of two to lose both.
func (f *File) UnlimitedLossNotes() []Fault {
	w := &warner{File: f}
	for _, g := range f.Groups {
		size := g.Spec.Count
		if g.Jobs != nil {
			size = g.Jobs.Max
		}
		isDecided := g.Spec.Health.MaxUnreplaced != 0 || slices.Contains(f.source.doc.Keys(g.Key+".health"), "maxUnreplaced")
		if size > 2 && g.Membership() == "" && g.Task() == nil && !isDecided {
			w.note(g.Key, `may lose many working machines to a faulty health check or a bad program while no others can be rented; `+
				`to limit that, add "health: {maxUnreplaced: 10%%}"`)
		}
	}
	return w.notes
}
