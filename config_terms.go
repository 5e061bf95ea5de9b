// This file has the part of a Config that is about single groups, and its form in a journal.

package provisioning

import (
	"maps"
	"slices"
)

// groupSettings is the part of a Config that a pass needs to know about single groups. It can
// change while the driver runs; see Controller.reconfigure.
type groupSettings struct {
	retry    map[NodeGroupID]RetryPolicy
	terms    termsByGroup
	sized    []NodeGroupID // see Config.sized
	runTerms runTerms
	order    rolloutOrder
}

// groups returns the group settings of c. They share their maps and their slice with it.
func (c *Config) groups() groupSettings {
	return groupSettings{retry: c.GroupRetry, terms: c.terms, sized: c.sized, runTerms: c.runTerms, order: c.order}
}

// setGroups replaces the group settings of c.
func (c *Config) setGroups(settings groupSettings) {
	c.GroupRetry = settings.retry
	c.terms = settings.terms
	c.sized = settings.sized
	c.runTerms = settings.runTerms
	c.order = settings.order
}

// journalGroups is the form of groupSettings in a journal, which cannot change. It has a list of
// groups for each term.
type journalGroups struct {
	GroupRetry map[NodeGroupID]RetryPolicy `json:"groupRetry,omitempty"`
	Sized      []NodeGroupID               `json:"sized,omitempty"`
	Stateful   []NodeGroupID               `json:"stateful,omitempty"`
	Retained   []NodeGroupID               `json:"retained,omitempty"`
	Terms      struct {
		HeldAtZero  []NodeGroupID `json:"heldAtZero,omitempty"`
		HoldsStrays bool          `json:"holdsStrays,omitzero"`
		OwnsRun     bool          `json:"ownsRun,omitzero"`
		Returning   []NodeGroupID `json:"returning,omitempty"`
		NoFallback  []NodeGroupID `json:"noFallback,omitempty"`
		Switchover  []NodeGroupID `json:"switchover,omitempty"`
		Gangs       []NodeGroupID `json:"gangs,omitempty"`
		Sidecars    []NodeGroupID `json:"sidecars,omitempty"`
	} `json:"terms,omitzero"`
	KeepOutdated []NodeGroupID `json:"keepOutdated,omitempty"`
	After        rolloutOrder  `json:"after,omitempty"`
}

// listsAndFlags pairs each list of j with the field of terms that it stands for.
func (j *journalGroups) listsAndFlags(terms *groupTerms) map[*[]NodeGroupID]*bool {
	return map[*[]NodeGroupID]*bool{
		&j.Sized:            &terms.Sized,
		&j.Stateful:         &terms.Stateful,
		&j.Retained:         &terms.Retained,
		&j.KeepOutdated:     &terms.KeepOutdated,
		&j.Terms.HeldAtZero: &terms.HeldAtZero,
		&j.Terms.Returning:  &terms.Returning,
		&j.Terms.NoFallback: &terms.NoFallback,
		&j.Terms.Switchover: &terms.Switchover,
		&j.Terms.Gangs:      &terms.Gang,
		&j.Terms.Sidecars:   &terms.Sidecar,
	}
}

func (s groupSettings) forJournal() (j journalGroups) {
	for _, group := range slices.Sorted(maps.Keys(s.terms)) {
		terms := s.terms[group]
		for list, flag := range j.listsAndFlags(&terms) {
			if *flag {
				*list = append(*list, group)
			}
		}
	}
	j.GroupRetry = s.retry
	j.After = s.order
	j.Sized = s.sized // Its order matters.
	j.Terms.HoldsStrays = s.runTerms.holdsStrays
	j.Terms.OwnsRun = s.runTerms.ownsRun
	return j
}

func (j journalGroups) settings() groupSettings {
	all := make(termsByGroup)
	var terms groupTerms
	for list, flag := range j.listsAndFlags(&terms) {
		for _, group := range *list {
			terms = all[group]
			*flag = true
			all[group] = terms
		}
	}
	return groupSettings{
		retry:    j.GroupRetry,
		terms:    all,
		sized:    j.Sized,
		runTerms: runTerms{holdsStrays: j.Terms.HoldsStrays, ownsRun: j.Terms.OwnsRun},
		order:    j.After,
	}
}
