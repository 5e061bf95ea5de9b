// This file calls a person for the machines of a run that the store has lost.
//
// A service that has lost its store applies its specs again, and each cluster gets a new run. The machines of the old run stay
// billed beside the new ones, and nothing but their reports shows that.

package assess

import (
	"fmt"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/supervise/membership"
)

func forgottenRun(machines []provisioning.ExternalKey) Verdict {
	return blocked(condition.ForgottenRun, "needs a person: %s", DescribeForgotten(machines)).about("the cluster")
}

// DescribeForgotten names the first run among some machines that report under the name of a cluster, and says what to do about it.
func DescribeForgotten(machines []provisioning.ExternalKey) string {
	run := machines[0].Run
	var slots []string
	for _, key := range machines {
		if key.Run == run {
			slots = append(slots, string(key.Node))
		}
	}
	if more := len(slots) - membership.MaxNamed; more > 0 {
		slots = append(slots[:membership.MaxNamed], fmt.Sprintf("and %d more", more))
	}
	return fmt.Sprintf("the store has forgotten the run %s, whose machines (%s) still report under this name and are billed. "+
		"If you need them, delete this cluster and adopt that run. Otherwise reclaim that run, which gives them back with their disks", run, strings.Join(slots, ", "))
}
