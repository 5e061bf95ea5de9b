package ci_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/ci"
)

type (
	supplies = map[provisioning.NodeGroupID]ci.Supply
	counts   = map[provisioning.NodeGroupID]int
)

func threeGroups() []ci.Group {
	return []ci.Group{
		{ID: "small", Labels: []string{"linux", "small"}},
		{ID: "large", Labels: []string{"linux", "large"}},
		{ID: "gpu", Labels: []string{"linux", "gpu"}, Requires: []string{"gpu"}},
	}
}

// jobsFor takes the labels of each job, with blanks between them.
func jobsFor(labels ...string) (jobs []ci.Job) {
	for i, text := range labels {
		jobs = append(jobs, ci.Job{ID: fmt.Sprint(i), Labels: strings.Fields(text)})
	}
	return jobs
}

func TestRoute(t *testing.T) {
	plenty := ci.Supply{Room: 9}
	for _, c := range []struct {
		reason string
		jobs   []ci.Job
		supply supplies
		want   counts
	}{
		{"the first group that fits", jobsFor("linux", "large", "linux gpu"), supplies{"small": plenty, "large": plenty, "gpu": plenty}, counts{"small": 1, "large": 1, "gpu": 1}},
		{"the next one if it is full", jobsFor("linux", "linux", "linux"), supplies{"small": {Room: 1}, "large": plenty}, counts{"small": 1, "large": 2}},
		{"a group that requires a label gets no job without it", jobsFor("linux"), supplies{"gpu": {Free: 1, Room: 9}}, counts{"small": 1}},
		{"a machine that boots comes before a new one", jobsFor("linux"), supplies{"small": plenty, "large": {Free: 1}}, counts{"large": 1}},
		{"that machine goes to the job that needs it", jobsFor("linux", "large"), supplies{"small": plenty, "large": {Free: 1, Room: 9}}, counts{"small": 1, "large": 1}},
		{"so does the last room", jobsFor("linux", "small"), supplies{"small": {Room: 1}, "large": plenty}, counts{"small": 1, "large": 1}},
		{"the first group reports a job that has to wait", jobsFor("linux", "linux", "large"), nil, counts{"small": 2, "large": 1}},
		{"a negative supply is none", jobsFor("linux"), supplies{"small": {Free: -1, Room: -1}, "large": plenty}, counts{"large": 1}},
	} {
		waiting, unmatched := ci.Route(c.jobs, threeGroups(), c.supply)
		assert.Equal(t, c.want, waiting, c.reason)
		assert.Empty(t, unmatched, c.reason)
	}

	jobs := jobsFor("linx", "", "small large", "Linux")
	waiting, unmatched := ci.Route(jobs, threeGroups(), supplies{"small": plenty})
	assert.Empty(t, waiting)
	assert.Equal(t, jobs, unmatched)
}

// The test tries every way to give the jobs to the groups. None may make better use of the supply.
func TestProp_RouteIsTheBestAssignment(t *testing.T) {
	labels := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"a", "b", "c", "d"}), 1, 3, rapid.ID)
	rapid.Check(t, func(t *rapid.T) {
		var groups []ci.Group
		supply := supplies{}
		for i := range rapid.IntRange(1, 4).Draw(t, "groups") {
			g := ci.Group{ID: provisioning.NodeGroupID(fmt.Sprint("g", i)), Labels: labels.Draw(t, "labels")}
			groups, supply[g.ID] = append(groups, g), ci.Supply{Free: rapid.IntRange(0, 2).Draw(t, "free"), Room: rapid.IntRange(0, 2).Draw(t, "room")}
		}
		var jobs []ci.Job
		for range rapid.IntRange(0, 7).Draw(t, "jobs") {
			has := rapid.SampledFrom(groups).Draw(t, "group").Labels
			jobs = append(jobs, ci.Job{Labels: []string{rapid.SampledFrom(has).Draw(t, "label")}})
		}
		use := func(waiting counts) (free []int) {
			var room []int
			for _, g := range groups {
				s := supply[g.ID]
				free, room = append(free, min(waiting[g.ID], s.Free)), append(room, min(max(0, waiting[g.ID]-s.Free), s.Room))
			}
			return append(free, room...)
		}

		got, unmatched := ci.Route(jobs, groups, supply)
		require.Empty(t, unmatched)
		tried, possible := counts{}, false
		var try func(rest []ci.Job)
		try = func(rest []ci.Job) {
			if len(rest) == 0 {
				possible = possible || !slices.ContainsFunc(groups, func(g ci.Group) bool { return tried[g.ID] != got[g.ID] })
				if slices.Compare(use(tried), use(got)) > 0 {
					t.Fatalf("%v is better than %v", tried, got)
				}
				return
			}
			for _, g := range groups {
				if slices.Contains(g.Labels, rest[0].Labels[0]) {
					tried[g.ID]++
					try(rest[1:])
					tried[g.ID]--
				}
			}
		}
		try(jobs)
		require.True(t, possible, "%v counts a job twice, never, or for a group that it does not fit", got)
	})
}

func BenchmarkRoute(b *testing.B) {
	var groups []ci.Group
	var jobs []ci.Job
	supply := supplies{}
	for i := range 100 {
		g := ci.Group{ID: provisioning.NodeGroupID(fmt.Sprint("g", i)), Labels: []string{"linux", fmt.Sprint("size", i)}}
		groups, supply[g.ID] = append(groups, g), ci.Supply{Free: 20, Room: 50}
		jobs = slices.Concat(jobs, slices.Repeat(jobsFor("linux", g.Labels[1]), 50))
	}
	for b.Loop() {
		ci.Route(jobs, groups, supply)
	}
}
