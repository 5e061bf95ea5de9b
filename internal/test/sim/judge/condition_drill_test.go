//go:build proof

// This file has drills for the conditions. Their operator does only what a condition says.

package judge

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	conditions "github.com/swactor/provisioning/condition"
)

func readingConditions(s *story) { s.cluster.readsConditions = true }

// watched is like clusterOf, but the conditions are judged.
func watched(cluster clusterSetting, counts ...int) story {
	return clusterOf(cluster, counts...).with(readingConditions)
}

var (
	loneQuorum     = clusterSetting{roles: []role{quorumRole}}
	headAndWorkers = clusterSetting{roles: []role{headRole, workerRole}}
)

func TestAGroupThatCannotAdvanceStalls(t *testing.T) {
	expiry := step{incident: "expired credentials", lasts: 30 * time.Minute}
	playDrills(t, []drill{
		{
			name:  "a store fails while a task loses its machines",
			story: taskOf(taskSetting{isGang: true, maxRestarts: 1, program: program{ending: succeeds}}, 2).with(readingConditions),
			steps: []step{{incident: "store failure", lasts: 20 * time.Minute}, {incident: "preemption"}, {incident: "preemption", pick: 1},
				becomes(taskRole, conditions.Stalled, conditions.StoreFails, 15*time.Minute)},
			shows: []incident{gangSuccess},
		},
		{
			// Its drain is put off without a limit, so that is no progress.
			name: "a head is lost while the credentials have expired", story: watched(headAndWorkers, 1, 1),
			steps: []step{expiry, hitting("head that is off", ofRole(headRole), stayOff),
				becomes(headRole, conditions.Stalled, "", 15*time.Minute), remains(headRole, conditions.Stalled, 14*time.Minute)},
		},
		{
			name: "a worker is lost while the credentials have expired", story: watched(headAndWorkers, 1, 2),
			steps: []step{expiry, hitting("worker that is off", ofRole(workerRole), stayOff),
				becomes(workerRole, conditions.Stalled, "", 25*time.Minute), remains(workerRole, conditions.Stalled, 4*time.Minute)},
		},
		{
			name: "both ranks are gone, and one is missed only later", story: watched(clusterSetting{roles: []role{gangRole}}, 2),
			steps: []step{expiry, {incident: "silent loss"}, {wait: time.Minute, incident: "silent loss"},
				becomes(gangRole, conditions.Stalled, "", 15*time.Minute)},
		},
		{
			// The worker becomes ready while it waits for its servers, so the time limit of its boot does not end its tries.
			name: "a worker never passes, even after its restart", story: watched(clusterSetting{roles: []role{quorumRole, workerRole}}, 1, 1).with(endingAtOnce),
			steps: []step{{incident: "image that never joins", pick: 1},
				until("a second worker is rented", atLeastOf(2, ofRole(workerRole))),
				hitting("server that hangs", ofRole(quorumRole), func(w *world, m *machine) { w.hangCommand(m, step{lasts: 12 * time.Minute}) }),
				untilSeen(curedCommand), becomes(workerRole, conditions.Stalled, "", 12*time.Minute)},
		},
	})
}

func TestAWaitWithATimeLimitIsProgress(t *testing.T) {
	withPrograms := clusterSetting{roles: []role{headRole, workerRole}, programs: bareBoots, stopsSlowly: true}
	needsNobody := lacks(spellOf(conditions.Stalled), spellOf(conditions.Blocked))
	playDrills(t, []drill{
		{
			name: "a member is gone before its drain", story: watched(loneQuorum, 3),
			steps: []step{hitting("drain of a member that is gone", ofSlot(0), func(w *world, m *machine) {
				vanish(w, m)
				w.retire(m, step{})
			})},
			shows: []incident{spellOf(conditions.Progressing)}, check: needsNobody,
		},
		{
			name: "a member is gone when its group is put back", story: watched(loneQuorum, 3),
			steps: []step{{incident: "shape without the quorum", lasts: 8 * time.Minute}, {wait: 4 * time.Minute, incident: "silent loss"},
				becomes(quorumRole, conditions.Progressing, "", 6*time.Minute), remains(quorumRole, conditions.Progressing, time.Minute)},
			check: lacks(spellOf(conditions.Stalled), followedRemedy),
		},
		{
			name: "a hung machine uses up its boot and its drain", story: watched(headAndWorkers, 1, 1),
			steps: []step{{incident: "good image", pick: 1},
				until("the new worker starts its command", atLeastOf(1, lacking(withFirstImage), hasRunCommand)),
				hitting("new worker that hangs", lacking(withFirstImage), freeze),
				remains(workerRole, conditions.Progressing, 25*time.Minute)},
			check: needsNobody,
		},
		{
			name: "a worker hangs while it starts a new program", story: watched(withPrograms, 1, 2),
			steps: []step{shipping(workerRole, noBug), until("a worker starts the new program", atLeastOf(1, ofRole(workerRole), withCode(1))),
				hitting("worker that hangs", withCode(1), freeze), remains(workerRole, conditions.Progressing, 11*time.Minute)},
		},
		{
			name: "a head waits for the drain of a hung worker", story: watched(headAndWorkers, 1, 2),
			steps: []step{hitting("lower count, for which a worker that hangs has to go", ofSlot(1), func(w *world, m *machine) {
				w.hangCommand(m, step{lasts: 25 * time.Minute})
				m.group.spec.Count = 1
				w.reshaped(m.group)
			}), {wait: time.Minute, incident: "count of 0"},
				becomes(headRole, conditions.Progressing, "", time.Minute), remains(headRole, conditions.Progressing, 15*time.Minute),
				within(0, "the head still serves", atLeastOf(1, ofRole(headRole), (*world).passesCheck))},
		},
		{
			// A reboot before the script has been armed leaves a machine without one.
			name: "founders are cut off, and some never come back", story: watched(loneQuorum, 3).with(warmUpOf(0)),
			steps: []step{until("all founders have reported", atLeastOf(3, hasCalled)),
				{incident: "network cut", lasts: 20 * time.Minute}, {wait: time.Minute, incident: "reboot of a majority"},
				becomes(quorumRole, conditions.Progressing, conditions.ServiceOutage, 15*time.Minute)},
			shows: []incident{foundedDatabase}, check: lacks(lastResort),
		},
	})
}

// asksToSwitchOn returns a step that waits until the condition of the quorum names a member with a trait as one that is off.
func asksToSwitchOn(is trait) step {
	return within(20*time.Minute, "the condition asks to switch that member on", func(w *world) bool {
		c := w.quorum().shown
		isMentioned := func(_ *world, m *machine) bool { return isMentionedIn(c, m) }
		return c.State == conditions.Blocked && c.Reason == conditions.MembersOff && atLeastOf(1, is, isMentioned)(w)
	})
}

func TestTheRemediesOfABlockedQuorumCostNoDisk(t *testing.T) {
	withPrograms := clusterSetting{roles: []role{quorumRole}, checksMajority: true, programs: bareBoots}
	handsOver := clusterSetting{roles: []role{quorumRole}, handsOver: true}
	isStopped := func(_ *world, m *machine) bool { return m.draining }
	playDrills(t, []drill{
		{
			name:  "a program kills a member that owes a hand-over",
			story: watched(clusterSetting{roles: []role{quorumRole}, handsOver: true, programs: bareBoots}, 3),
			steps: []step{{incident: killingProgram, pick: 4, lasts: 20 * time.Minute}, untilSeen(killedMachine),
				hitting("drain of that member", withCode(1), drainMachine)},
			shows: []incident{killedMachine, followedRemedy, goodHandOver}, check: lacks(lastResort),
		},
		{
			// The other founders can serve without it, but it has a vote.
			name: "the last founder is off while its group is mended", story: watched(loneQuorum, 3).with(warmUpOf(0)),
			steps: []step{until("a founder starts", atLeastOf(1, hasRunCommand)), hitting("founder that is off", hasRunCommand, stayOff),
				until("the other founders serve", atLeastOf(2, isKnownToPass)),
				hitting("one of them that hangs", isKnownToPass, func(w *world, m *machine) { w.hangCommand(m, step{lasts: time.Hour}) }).later(10 * time.Second),
				asksToSwitchOn(lacking((*world).reachable))},
			shows: []incident{returnedDisk}, check: lacks(lastResort),
		},
		{
			// The script of an earlier release does not say whether a leave command that has failed runs again.
			name: "a crashing member waits for an old leave command", story: watched(handsOver, 3).with(earlierScript),
			steps: []step{{incident: "leave commands that fail", lasts: 15 * time.Minute, act: begin(failingHandOvers)},
				hitting("drain of a member", ofSlot(0), drainMachine), untilSeen(failedHandOver),
				hitting("another one that keeps crashing", ofSlot(1), func(w *world, m *machine) {
					for i := range 20 {
						w.after(time.Duration(i)*90*time.Second, func() { w.crashCommand(m) })
					}
				}),
				becomes(quorumRole, conditions.Blocked, conditions.NeedsReboot, 25*time.Minute)},
			check: lacks(lastResort),
		},
		{
			name: "a member is lost while another one stops", story: watched(loneQuorum, 3),
			steps: []step{{incident: "loss beside a member that stops"}, asksToSwitchOn(isStopped)},
			shows: []incident{followedRemedy}, check: lacks(lastResort),
		},
		{
			name: "a deploy is not blamed for a member that was stopped", story: watched(withPrograms, 3),
			steps: []step{{incident: "loss beside a member that stops"}, shipping(quorumRole, noBug).later(4 * time.Minute),
				asksToSwitchOn(isStopped)},
			shows: []incident{followedRemedy}, check: lacks(lastResort),
		},
		{
			name: "the drain of one bad member waits for another", story: watched(loneQuorum, 3),
			steps: []step{{incident: "command that hangs", lasts: 20 * time.Minute}, {incident: "command that hangs", pick: 1, lasts: 20 * time.Minute},
				{wait: time.Minute, incident: "retire"}, becomes(quorumRole, conditions.Blocked, conditions.MembersFail, 10*time.Minute),
				freeOf(8*time.Minute, sickTurn, destroyedDisk)},
			shows: []incident{destroyedDisk}, check: lacks(lastResort),
		},
		{
			name: "a deploy comes just as a drain is taken back", story: watched(loneQuorum, 1),
			steps: []step{{incident: "retire"}, becomes(quorumRole, conditions.Blocked, conditions.NoSpareMember, 15*time.Minute),
				{incident: "remedy", act: func(w *world, _ step) bool { return w.followRemedies(w.quorum(), w.quorum().shown) }},
				{incident: "deploy", lasts: time.Minute}},
			check: lacks(destroyedDisk, lastResort),
		},
	})
}

func TestALaterRemedyEndsWhatTheFirstCannot(t *testing.T) {
	getBadImage := func(w *world, m *machine) {
		m.image = &image{name: "crashing", flaw: crashes}
		w.fail(m, dead)
	}
	isRunning := func(_ *world, m *machine) bool { return m.health == running }
	crash := hitting("member whose image crashes", isRunning, getBadImage)
	playDrills(t, []drill{
		{
			// The others are given up, and the database is repaired from the survivor.
			name: "only one of four members has an image that works", story: watched(loneQuorum, 4),
			steps: []step{crash, crash, crash, becomes(quorumRole, conditions.Blocked, conditions.MembersOff, 10*time.Minute)},
			shows: []incident{lastResort}, check: foundsOnce,
		},
		{
			name: "founders are taken back before any has started", story: watched(loneQuorum, 3).with(warmUpOf(0)),
			steps: []step{until("all founders are rented", atLeastOf(3)), within(0, "none has started", noneOf(hasRunCommand)),
				{incident: "lost store"}, becomes(quorumRole, conditions.Blocked, conditions.NotFounded, 70*time.Minute)},
			shows: []incident{adoptedDisk, lastResort}, check: foundsOnce,
		},
		{
			// With the script of an earlier release, founders get their orders some seconds apart.
			name: "the store is lost when one founder has started", story: watched(loneQuorum, 3).with(warmUpOf(0), earlierScript),
			steps: []step{until("a founder starts", atLeastOf(1, hasRunCommand)), {incident: "lost store"},
				within(0, "the others have not", atLeastOf(2, lacking(hasRunCommand))),
				becomes(quorumRole, conditions.Blocked, conditions.NotFounded, 70*time.Minute)},
			shows: []incident{adoptedDisk, lastResort}, check: foundsOnce,
		},
		{
			name:  "a restart works once a faulty machine is drained",
			story: watched(clusterSetting{roles: []role{headRole, workerRole}, programs: bareBoots}, 1, 2),
			steps: []step{{incident: "restart", pick: 1}, until("a worker stops", atLeastOf(1, ofRole(workerRole), lacking((*world).passesCheck))),
				hitting("worker that never works again", lacking((*world).passesCheck), func(_ *world, m *machine) { m.failsToJoin = true }),
				becomes(workerRole, conditions.Blocked, conditions.RestartFails, 15*time.Minute)},
			shows: []incident{followedRemedy},
		},
	})
}

func foundsOnce(t *testing.T, v verdict, _ string) {
	require.Equal(t, 1, v.seen[foundedDatabase], foundedDatabase)
}

func TestConditionsSurviveALapse(t *testing.T) {
	handsOver := clusterSetting{roles: []role{quorumRole}, handsOver: true}
	firstBoot := warmUpOf(15 * time.Second)
	playDrills(t, []drill{
		{
			// The store takes the members for outdated machines that still boot, and has to wait for their word.
			name: "a backup from the first boot meets a new shape", story: watched(handsOver, 3).with(firstBoot),
			steps: []step{{incident: "restore", lasts: 5 * time.Minute}, untilSettled, untilRestored,
				{incident: "good image"}, until("the service is back", (*world).serves), {incident: "network cut", lasts: time.Minute}},
			shows: []incident{goodHandOver}, check: lacks(unrecordedShard, lastResort),
		},
		{
			name: "the store has forgotten that members have served", story: watched(loneQuorum, 3).with(firstBoot),
			steps: []step{{incident: "restore", lasts: 5 * time.Minute}, untilSettled, untilRestored, {incident: "majority that is off", pick: 3},
				becomes(quorumRole, conditions.Blocked, conditions.MembersOff, 45*time.Minute)},
			shows: []incident{returnedDisk}, check: lacks(lastResort),
		},
		{
			name: "a member hangs before it is taken back", story: watched(loneQuorum, 3),
			steps: []step{{incident: "lost store"}, {incident: "hang"}},
			shows: []incident{adoptedDisk, destroyedDisk}, check: lacks(lastResort),
		},
		{
			name:  "a head is gone when a restored store is resumed",
			story: watched(clusterSetting{roles: []role{headRole, workerRole}, programs: bareBoots}, 1, 1),
			steps: []step{{incident: "restore", lasts: 8 * time.Minute}, {incident: "drain of a group"}, untilRestored,
				hitting("successor that reports no spec", lacking(isOnRecord), func(_ *world, m *machine) { m.badge = "" }),
				becomes(headRole, conditions.Stalled, "", 15*time.Minute)},
			check: foundsOnce,
		},
		{
			name: "a restored store does not know that its head hangs", story: watched(headAndWorkers, 1, 1),
			steps: []step{{incident: "restore", lasts: 4 * time.Minute}, hitting("head that hangs", ofRole(headRole), freeze), untilRestored,
				becomes(headRole, conditions.Progressing, "", 8*time.Minute).later(3*time.Minute + 30*time.Second)},
			check: lacks(followedRemedy),
		},
		{
			name: "the shape lacks a quorum whose last machine is gone", story: watched(loneQuorum, 1),
			steps: []step{{incident: "shortage", lasts: 35 * time.Minute}, becomes(quorumRole, conditions.Stalled, conditions.NoCapacity, 30*time.Minute),
				{incident: "shape without the quorum", lasts: 3 * time.Minute}},
			check: foundsOnce,
		},
		{
			// That is the order to erase it, so its next machine founds a new one.
			name: "a single database is given up while the shape lacks it", story: watched(loneQuorum, 1),
			steps: []step{{incident: "shape without the quorum", lasts: 8 * time.Minute}, {wait: 2 * time.Minute, incident: "member that is given up"}},
			check: func(t *testing.T, v verdict, _ string) { require.Equal(t, 2, v.seen[foundedDatabase], foundedDatabase) },
		},
		{
			name: "a program forgets a quorum in the wait for a turn", story: watched(clusterSetting{roles: []role{quorumRole, workerRole}}, 3, 1),
			steps: []step{{incident: "command that hangs", pick: 1, lasts: 3 * time.Minute},
				hitting("drain of a member", allTraits(ofRole(quorumRole), (*world).passesCheck), drainMachine).later(time.Minute),
				{wait: time.Minute, incident: "program without the quorum", lasts: 8 * time.Minute}, freeOf(8*time.Minute, memberTurn, destroyedDisk)},
			shows: []incident{memberTurn},
		},
	})
}

func TestARebootMisleadsNoTaskAndNoGang(t *testing.T) {
	task := taskSetting{hasSidecar: true, program: program{ending: succeeds, length: 12 * time.Minute, exitsAlone: true}}
	isAboutToExit := func(w *world, m *machine) bool { return m.isStopping() && m.command.stopsAt-w.now <= 2*time.Second }
	playDrills(t, []drill{
		{
			// The cut spares the second share, whose exit only the reboot can excuse. The keeper hears from the head again
			// before phonehome has told it of the new boot.
			name: "the head of a task reboots behind a network cut", story: taskOf(task, 2).with(readingConditions),
			steps: []step{until("the head and the shares run", atLeastOf(3, hasRunCommand)), {incident: "network cut", pick: 2, lasts: 8 * time.Minute},
				hitting("reboot of the head", ofRole(headRole), restartMachine).later(2 * time.Minute)},
			shows: []incident{sharesSuccess},
		},
		{
			// One rank has only ever run the command of its BootSpec, and cannot fetch the program that is wanted by now.
			name:  "two ranks with different programs start at once",
			story: watched(clusterSetting{roles: []role{gangRole}, programs: laterPrograms}, 2),
			steps: []step{hitting("rank that is slow to stop", ofSlot(1), slowDown), shipping(gangRole, noBug),
				until("the slow rank is about to exit", atLeastOf(1, ofSlot(1), isAboutToExit)),
				hitting("reboot of the other", allTraits(ofSlot(0), lacking(hasRunCommand)), restartMachine),
				until("the slow rank starts the program", atLeastOf(1, withCode(1))), within(0, "the other has not", atLeastOf(1, withCode(0))),
				{incident: "reboot of all"}, {incident: "program that cannot be fetched", pick: 1, lasts: 8 * time.Minute}},
		},
	})
}
