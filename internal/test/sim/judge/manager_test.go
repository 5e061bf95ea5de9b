//go:build proof

// This file draws stories in which a clusters.Manager runs the cluster, beside those of other customers. They all share the
// store, the backend and the handler. manager_process_test.go has the service, and manager_operator_test.go its requests.

package judge

import (
	"cmp"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	conditions "github.com/swactor/provisioning/condition"
)

func TestProp_Manager(t *testing.T) {
	played := judge(t, managerStories, length{full: 300, short: 2})
	played.hasCases(perStory(1), appliedSpec, deletedCluster)
	played.hasCases(oneIn(2), restartOfManager)
	played.hasIncidents(oneIn(4), customerIncidents)
	played.hasCases(oneIn(4), foundedDatabase, deployedProgram, customerRestart)
	played.hasCases(oneIn(10), customerDrain, killedInCommit, adoptedRun, resumedRestore, reusedName, spellOf(conditions.Ready), gangRound, memberTurn)
	played.hasCases(oneIn(30), serviceOutage, rentedWitness, acceptedUnstored, deletedAgain, refusedOmission, "takeover")
	played.hasCases(oneIn(100), gangSuccess)
}

// managerStories give the stories of clusters a manager, and put the requests of other customers between their steps.
var managerStories = rapid.Custom(func(t *rapid.T) story {
	s := oneOf(t, deployStories, clusterStories, taskStories, deployStories, switchoverStories).Draw(t, "story")
	random := s.generator(1103 + uint64(s.steps[0].pick)<<32 + uint64(s.steps[1].pick)<<40) // rapid prefers the first values of a list
	s.steps = s.steps[:min(len(s.steps), 6)]
	s.useManager()
	s.cluster.readsConditions = !s.cluster.switchesOver && random.IntN(2) == 0
	added := []incident{anyOf[incident](random, "kill", "deploy", "store failure", "takeover", omittedQuorum)}
	for range 4 {
		added = append(added, anyOf(random, slices.Sorted(maps.Keys(customerIncidents))...))
	}
	if random.IntN(4) == 0 {
		s = withDoubts(s)
		added = append(added, anyOf(random, serviceOutage, serviceOutage, markedBackup))
	}
	for _, what := range added {
		next := step{incident: what, pick: random.IntN(240), wait: between(random, 0, 4*time.Minute), lasts: anyOf[time.Duration](random, 1, 3, 8) * time.Minute}
		if what == serviceOutage {
			next.lasts *= 8
		}
		s.steps = slices.Insert(s.steps, random.IntN(len(s.steps)+1), next)
	}
	return s
})

// useManager gives each group a program, as a manager requires. Its operator knows the latest Spec, whatever a backup has.
func (s *story) useManager() {
	own := maps.Clone(s.incidents)
	s.usePrograms(bareBoots)
	s.incidents = joined(customerIncidents, own)
	c := s.cluster
	c.isManaged, c.earlierScript, c.restoresPrograms = true, false, false
	if c.task != nil {
		c.task.namesVersion, c.task.keepsResults = true, false
	}
	s.incidents[omittedQuorum] = (*world).applyWithoutQuorum
	for i, step := range s.steps {
		switch step.incident {
		case "shape without the quorum", "program without the quorum", "program without the membership":
			s.steps[i].incident = omittedQuorum
		case "lost store":
			s.steps[i].incident = restoredCustomers
		}
	}
}

func (s *setting) isManaged() bool { return s.cluster != nil && s.cluster.isManaged }

func TestTheWitnessOfAnotherClusterGoesAfterTheOutage(t *testing.T) {
	s := clusterOf(clusterSetting{roles: []role{quorumRole}}, 1)
	s.useManager()
	hasNoWitness := func(w *world) bool { return len(w.witnesses) == 0 }
	drill{story: withDoubts(s).with(endingAtOnce), steps: []step{{incident: serviceOutage, lasts: 15 * time.Minute}, untilSeen(rentedWitness),
		until("the outage ends", func(w *world) bool { return !w.isInOutage() }), within(10*time.Minute, "the witness goes", hasNoWitness)}}.play(t)
}

// These defects harm the clusters of other customers.
const (
	deletesAnother   defect = "the service deletes the cluster of another customer"
	shrinksCustomers defect = "the service gives each customer a worker too few"
	keepsCustomers   defect = "the provider only pretends to destroy the machines of other customers"
	swapsSpecs       defect = "the service gives each customer the Spec of the first"
	keepsRecords     defect = "the store deletes no record of another customer"
	dropsChanges     defect = "the service acknowledges a change of a customer that it has not applied"
)

func TestOffencesAgainstCustomersAreNoticed(t *testing.T) {
	for _, c := range []struct {
		defect defect
		want   offence
	}{
		{"", ""}, {deletesAnother, lostCustomerDisk}, {shrinksCustomers, lostCustomerMachine}, {keepsCustomers, leakedMachine},
		{dropsChanges, restlessCustomer}, {swapsSpecs, mixedCustomers}, {keepsRecords, leftRecords},
	} {
		t.Run(string(cmp.Or(c.defect, "no defect")), func(t *testing.T) {
			s := clusterOf(clusterSetting{roles: []role{headRole}, defect: c.defect}, 1)
			s.useManager()
			s.steps = []step{{incident: changedCustomer, pick: 2}, {wait: 3 * time.Minute, incident: leavingCustomer, pick: 1}}
			s.abrupt = true
			if v := play(t, s, nil); c.defect == "" {
				require.Empty(t, v.first)
			} else {
				require.Positive(t, v.counts[c.want], v.first)
			}
		})
	}
}
