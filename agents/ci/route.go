// This file decides for which group each waiting job counts. It is pure.

package ci

import (
	"slices"

	"github.com/swactor/provisioning"
)

// Supply is what a group can do for waiting jobs. The zero value is a group that cannot help.
type Supply struct {
	// Free counts its machines that are idle or on their way.
	Free int
	// Room is how many more it can rent now. That is 0 while it is sold out, for example.
	Room int
}

// Route counts each job for one group that it fits, and returns the jobs that fit none. It compares
// labels as they are. A [Router] calls it after each survey, so you need it only for a System of your own.
//
// The rules are, in this order:
//
//  1. As many jobs as possible count for Free machines, so that none is rented twice for a job. That
//     is also why a job does not go back to an earlier group while its machine boots.
//  2. The first group gets as many of the others as it has Room for, then the second, and so on. Jobs
//     trade places if that helps. If job A fits small and large, and job B only small, B gets the last small machine.
//  3. A job that is left counts for the first group that it fits, which then reports why it waits.
//
// Route needs no memory of earlier calls. It would not help, because the server decides which job an
// agent gets, and that is seldom the one for which its machine was rented.
func Route(jobs []Job, groups []Group, supply map[provisioning.NodeGroupID]Supply) (waiting map[provisioning.NodeGroupID]int, unmatched []Job) {
	kinds, unmatched := kindsOf(jobs, groups)
	for i, g := range groups {
		kinds.fill(i, supply[g.ID].Free)
	}
	for i, g := range groups {
		kinds.fill(i, supply[g.ID].Room)
	}
	waiting = make(map[provisioning.NodeGroupID]int)
	for _, k := range kinds {
		k.placed[slices.Index(k.fits, true)] += k.left
		for i, count := range k.placed {
			if count > 0 {
				waiting[groups[i].ID] += count
			}
		}
	}
	return waiting, unmatched
}

// kind is the jobs that fit the same groups. A long queue has only a few kinds.
type kind struct {
	fits   []bool // by the index of the group
	placed []int  // likewise
	left   int    // jobs without a group
}

type kinds []*kind

func kindsOf(jobs []Job, groups []Group) (all kinds, unmatched []Job) {
	fits := make([]bool, len(groups))
	for _, job := range jobs {
		for i := range groups {
			fits[i] = groups[i].fits(job)
		}
		switch i := slices.IndexFunc(all, func(k *kind) bool { return slices.Equal(k.fits, fits) }); {
		case !slices.Contains(fits, true):
			unmatched = append(unmatched, job)
		case i < 0:
			all = append(all, &kind{fits: slices.Clone(fits), placed: make([]int, len(groups)), left: 1})
		default:
			all[i].left++
		}
	}
	return all, unmatched
}

// fill gives a group up to so many more jobs. No other group ends up with fewer.
func (all kinds) fill(group, places int) {
	for places > 0 && len(all) > 0 {
		got := all.pull(group, places, make([]bool, len(all[0].fits)))
		if got == 0 {
			return
		}
		places -= got
	}
}

// pull finds jobs for a group, and returns their number. It takes jobs that have no group, or else those
// of another group that can pull as many in their place. This is the augmenting path of a bipartite matching.
func (all kinds) pull(group, most int, visited []bool) int {
	visited[group] = true
	for _, k := range all {
		if k.fits[group] && k.left > 0 {
			got := min(most, k.left)
			k.left, k.placed[group] = k.left-got, k.placed[group]+got
			return got
		}
	}
	for _, k := range all {
		for other, has := range k.placed {
			if !k.fits[group] || has == 0 || visited[other] {
				continue
			}
			// The other group may take only from groups that are not visited, so it keeps what it has.
			if got := all.pull(other, min(most, has), visited); got > 0 {
				k.placed[other], k.placed[group] = k.placed[other]-got, k.placed[group]+got
				return got
			}
		}
	}
	return 0
}
