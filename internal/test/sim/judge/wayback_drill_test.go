//go:build proof

// This file has drills for quorums whose service has forgotten their members or their addresses.

package judge

import (
	"slices"
	"testing"
	"time"
)

// The controller calls the members up one by one, over half a minute. A client has to get all that have passed a check at once, or
// one without a change command would restart although its own server works.
func TestAClientKeepsItsServersWhileTheyReturn(t *testing.T) {
	cluster := clusterSetting{roles: []role{quorumRole, workerRole}, workersReload: true}
	knowsAll := func(w *world, m *machine) bool {
		servers := w.machinesIn(m.model.Needed)
		return len(servers) == w.quorum().size() && !slices.ContainsFunc(servers, func(server *machine) bool { return !w.passesCheck(server) })
	}
	// The step leaves time for a report of each member, and then for one of the client.
	keepsAll := throughout(time.Minute, "the client has all its servers", atLeastOf(1, ofRole(workerRole), knowsAll)).later(2*memberInterval + 2*time.Second)
	playDrills(t, []drill{
		{
			name: "members that are taken back", story: clusterOf(cluster, 4, 1),
			steps: []step{{incident: "restore", lasts: 30 * time.Minute}, {incident: "good image"}, untilSettled,
				until("all members are taken back", atLeastOf(4, wasTakenBack)), keepsAll},
		},
		{
			name: "founders that still boot on record", story: clusterOf(cluster, 3, 1).with(warmUpOf(15 * time.Second)),
			steps: []step{{incident: "restore", lasts: 5 * time.Minute}, untilSettled, untilRestored, until("the service is back", (*world).serves), keepsAll},
		},
	})
}

func TestAQuorumFindsItsWayBack(t *testing.T) {
	quorum := clusterSetting{roles: []role{quorumRole}, keepsBackup: true}
	moving := clusterSetting{roles: []role{quorumRole, workerRole}, addressesChange: true}

	isArmed := func(_ *world, m *machine) bool { return m.startsAtBoot }
	awaitsFirstStart := allTraits(ofRole(quorumRole), isArmed, lacking(hasRunCommand))
	hasVoters := func(n int) func(*world) bool {
		return func(w *world) bool { return len(w.quorum().databases[0].voters) == n }
	}
	playDrills(t, []drill{
		{
			name: "a founder reboots with a new address before its first start", story: clusterOf(moving, 3, 1).with(warmUpOf(0)),
			steps: []step{until("a founder waits for the others", atLeastOf(1, awaitsFirstStart)),
				hitting("reboot of that founder", awaitsFirstStart, restartMachine), untilSettled},
			shows: []incident{newAddress}, check: lacks(destroyedDisk),
		},
		{
			name: "look-ups fail after the servers of a client have moved", story: clusterOf(moving, 1, 1),
			steps: []step{{incident: "expired credentials", lasts: 25 * time.Minute}, {incident: "reboot of one"},
				until("the client fails", noneOf(ofRole(workerRole), (*world).passesCheck)), freeOf(24*time.Minute, curedCommand)},
			shows: []incident{newAddress, workerRestart},
		},
		{
			// A list without the forgotten member would make the others remove it.
			name: "no list succeeds after a restore", story: clusterOf(quorum, 3).with(warmUpOf(8 * time.Minute)),
			steps: []step{{incident: "retire"}, untilSettled, {incident: "expired credentials", lasts: 15 * time.Minute}, {incident: "old backup"},
				throughout(15*time.Minute, "all members keep their votes", hasVoters(3))},
			shows: []incident{adoptedDisk},
		},
		{
			// A new member would restore the last dump of the database, while the forgotten one still serves.
			name: "a resume comes before the first list, and the slot is empty", story: clusterOf(quorum, 1),
			steps: []step{{incident: "shortage", lasts: 18 * time.Minute}, {wait: 17 * time.Minute, incident: "restore", lasts: 15 * time.Minute}, untilSettled,
				{incident: "member that is given up"}, untilRestored, // so the store does not find its successor by repeating a create
				{incident: "expired credentials", lasts: 3*time.Minute + 10*time.Second},
				throughout(45*time.Minute, "no other database begins", func(w *world) bool { return len(w.quorum().databases) == 3 })},
			shows: []incident{adoptedDisk},
		},
		{
			name: "a quorum that the shape lacks removes no forgotten member", story: withDoubts(clusterOf(quorum, 4)),
			steps: []step{{incident: markedBackup, lasts: 15 * time.Minute}, {incident: "retire"}, {incident: "retire", pick: 1}, untilSettled,
				{incident: "shape without the quorum", lasts: 40 * time.Minute}, throughout(40*time.Minute, "all members keep their votes", hasVoters(4))},
			shows: []incident{calledToResume, adoptedDisk},
		},
		{
			// The backup is from before the founders had addresses, and they have to go for their image.
			name:  "an unheard founder of a backup is not taken for empty",
			story: withDoubts(clusterOf(clusterSetting{roles: []role{quorumRole}, handsOver: true}, 3).with(warmUpOf(3 * time.Second))),
			steps: []step{{incident: markedBackup, lasts: 6 * time.Minute}, untilSettled,
				{wait: time.Minute, incident: "hang"}, {incident: "hang", pick: 1}, {incident: "hang", pick: 2},
				{wait: 6 * time.Minute, incident: "good image"},
				hitting("reboot of the first founder", ofSlot(0), restartMachine).later(5 * time.Minute),
				hitting("reboot of the second founder", ofSlot(1), restartMachine),
				throughout(15*time.Minute, "the third keeps its disk", atLeastOf(1, ofSlot(2), withFirstImage))},
			shows: []incident{calledToResume, movedShard},
		},
	})
}
