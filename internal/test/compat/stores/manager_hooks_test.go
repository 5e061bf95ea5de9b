// This file has the scenarios in which a manager is killed during the trial of a new change command. The store has nothing of
// that trial, so the next process has to find it in the marks on the versions that the machines report.

package stores

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

// complaint is the output of the command complains.
const complaint = "the template is broken"

var hookScenarios = []scenario{
	{name: "failing-hook", program: manager, reach: deployFailingHook, then: blameHook},
	{name: "hook-went-ahead", program: manager, reach: sendHookAhead, then: keepVersions},
}

// proxies returns a group that needs the group "db".
func proxies(command, change string) clusters.Group {
	group := running(command, 3, "")
	group.Members.Needs = []p.NodeGroupID{"db"}
	group.Members.Program.Change = []string{change}
	return group
}

// deployFailingHook ends when the new change command keeps failing on the canary, and the old one has succeeded on the others.
func deployFailingHook(w *world) {
	db := running("database", 1, "")
	w.reach("shop", clusters.Groups{"db": db, "web": proxies("serve", succeeds)})
	w.apply("shop", clusters.Groups{"db": db, "web": proxies("serve-better", complains)})
	w.wait(3 * time.Minute)
}

// blameHook expects that the status quotes the canary, and that the comparison of the two commands fails the deploy.
func blameHook(w *world) {
	w.wait(2 * time.Minute)
	w.expectInStatus("shop", complaint)
	w.awaitReason(15*time.Minute, "shop", "ProgramFails")
}

// sendHookAhead changes both groups. The deploy of db does not end, so the canary of web tries its new change command
// beside its old command. That keeps failing, so the trial does not end either.
func sendHookAhead(w *world) {
	w.reach("shop", clusters.Groups{"db": running("database", 3, ""), "web": proxies("serve", succeeds)})
	w.apply("shop", clusters.Groups{"db": running(failsChecks, 3, ""), "web": proxies("serve-better", complains)})
	w.wait(2 * time.Minute)
}

// keepVersions expects that the trial goes on under the same marks. With another one, it would begin again.
func keepVersions(w *world) {
	w.wait(2 * time.Minute)
	var reported []string
	for _, m := range w.cloud.machines() {
		report, err := url.ParseQuery(m.Reports[membersPath])
		w.must(err)
		reported = append(reported, report.Get("have"))
	}
	had, told := marksOf(reported), marksOf(w.network.toldValues("version"))
	w.assert(len(had) == 2, fmt.Sprintf("the canary has one mark, and the others have another: %q", reported))
	w.assert(slices.Equal(told, had), fmt.Sprintf("the machines keep the marks %q, and get no other: %q", had, told))
}

// marksOf returns the marks on some versions of lists, in order and without repeats.
func marksOf(versions []string) (marks []string) {
	for _, version := range versions {
		_, mark, hasMark := strings.Cut(version, ".")
		if hasMark {
			marks = append(marks, mark)
		}
	}
	slices.Sort(marks)
	return slices.Compact(marks)
}
