package ci_test

import (
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/ci"
)

func ExampleRoute() {
	groups := []ci.Group{
		{ID: "small", Labels: []string{"linux"}},
		{ID: "large", Labels: []string{"linux", "large"}},
	}
	jobs := []ci.Job{{ID: "1", Labels: []string{"linux"}}, {ID: "2", Labels: []string{"linux"}}, {ID: "3", Labels: []string{"linx"}}}

	waiting, unmatched := ci.Route(jobs, groups, map[provisioning.NodeGroupID]ci.Supply{"small": {Room: 1}, "large": {Room: 5}})
	fmt.Println(waiting, unmatched)
	// Output: map[large:1 small:1] [{3 [linx]}]
}
