//go:build proof

// This file has drills in which the program of a quorum changes beside other trouble.

package judge

import (
	"slices"
	"testing"
	"time"

	"github.com/swactor/provisioning/members"
)

func quorumWithProgram(size int, changes ...func(*story)) story {
	return clusterOf(clusterSetting{roles: []role{quorumRole}, checksMajority: true, programs: bareBoots}, size).
		with(deploysChange("image")).with(changes...)
}

func withHandOvers(s *story) { s.cluster.handsOver = true }

func wasTakenBack(_ *world, m *machine) bool { return m.wasAdopted }

// warmUpSlowly keeps a member that votes from passing its first check for a while.
func warmUpSlowly(w *world, m *machine) { m.command.warmAt = w.now + 90*time.Second }

func switchingOff(is trait) step {
	return hitting("a member is off for a quarter of an hour", is, func(w *world, m *machine) { w.unplug(m, step{lasts: 15 * time.Minute}) })
}

// In each of these, the check fails on two members that vote, and the third is off. Their command has worked, so neither may
// restart, although the store does not have that command as the last good one.
func TestABrokenCheckCostsNoMajority(t *testing.T) {
	checkBreaks := step{incident: "check that stops working", lasts: 20 * time.Minute}
	areSick := within(0, "two members vote and fail their checks", atLeastOf(2, (*world).votes, func(_ *world, m *machine) bool {
		return m.hasBrokenCheck()
	})).later(3 * time.Minute)
	lostStore := []step{{incident: "lost store"}, until("the members are taken back", atLeastOf(3, wasTakenBack))}
	playDrills(t, []drill{
		{
			name: "it breaks before a good program is steady on all", story: quorumWithProgram(3),
			steps: []step{shipping(quorumRole, noBug), until("two members work with it", atLeastOf(2, withCode(1), isKnownToPass)),
				switchingOff(withCode(0)), checkBreaks.later(10 * time.Second), areSick, shipping(quorumRole, noBug)},
		},
		{
			name: "it breaks just before a good program", story: quorumWithProgram(3),
			steps: []step{checkBreaks, shipping(quorumRole, noBug), until("a member votes with it", atLeastOf(1, withCode(1), (*world).votes)),
				switchingOff(withCode(0)), areSick, shipping(quorumRole, noBug)},
		},
		{
			name: "it breaks after a lost store has forgotten the good program", story: quorumWithProgram(3),
			steps: slices.Concat(lostStore, []step{switchingOff(ofSlot(2)), checkBreaks, areSick, shipping(quorumRole, noBug)}),
		},
		{
			name: "a restart follows the loss of the store and of a member", story: quorumWithProgram(3),
			steps: slices.Concat([]step{checkBreaks}, lostStore, []step{switchingOff(ofSlot(2)), areSick,
				until("the service runs", (*world).serves), {incident: "restart"}}),
		},
		{
			name: "a program that came before the forgotten members is confirmed", story: quorumWithProgram(3),
			steps: []step{{incident: "lost store"}, shipping(quorumRole, noBug), until("the members are taken back", atLeastOf(3, wasTakenBack)),
				until("the service asks for a confirmation", callsForPerson(quorumRole)).later(time.Minute),
				switchingOff(ofSlot(2)), checkBreaks, areSick,
				{incident: "confirmation", act: func(w *world, _ step) bool {
					p := w.process
					p.request(func() error { return members.ConfirmProgram(p.ctx, p.controller, w.quorum().spec.GroupID) })
					return true
				}},
			},
		},
	})
}

func TestAQuorumChangesItsProgram(t *testing.T) {
	hasDatabase := func(w *world) bool { return slices.ContainsFunc(w.quorum().databases, w.hasMajority) }
	playDrills(t, []drill{
		{
			name: "a lost store has forgotten the trial", story: quorumWithProgram(3),
			steps: []step{
				shipping(quorumRole, exitsLater),
				{wait: time.Minute, incident: "restart together"},
				until("all members have the bad program", atLeastOf(3, withCode(1))),
				{incident: "lost store"},
				within(0, "they keep their machines", atLeastOf(3, wasTakenBack)).later(time.Hour),
			},
		},
		{
			name: "a stopped member is back on its old command", story: quorumWithProgram(3),
			steps: []step{
				shipping(quorumRole, noBug),
				until("a member stops", atLeastOf(1, func(_ *world, m *machine) bool { return m.isStopping() })),
				{incident: "deploy", lasts: 4 * time.Minute}, {incident: "check that stops working", lasts: 20 * time.Minute},
				until("it votes again", atLeastOf(3, withCode(0), (*world).votes)),
				switchingOff(func(w *world, m *machine) bool { return m.command.startedAt < w.firstStepAt() }),
			},
		},
		{
			name: "a program comes just as the founders form their database", story: quorumWithProgram(3, warmUpOf(0)),
			steps: []step{
				until("the founders vote", atLeastOf(3, (*world).votes)),
				hitting("one is slow to pass its check", ofSlot(1), warmUpSlowly), hitting("so is another", ofSlot(2), warmUpSlowly),
				until("the third passes", atLeastOf(1, (*world).passesCheck)),
				shipping(quorumRole, noBug),
				throughout(5*time.Minute, "a majority votes", hasDatabase),
			},
		},
		{
			name: "a restore forgets the address of a new member", story: quorumWithProgram(3),
			steps: []step{
				{incident: "retire"},
				until("its successor boots", func(w *world) bool { return len(w.quorum().rented) > 3 }),
				{wait: 5 * time.Second, incident: "restore", lasts: 10 * time.Minute},
				within(9*time.Minute, "it votes", atLeastOf(3, (*world).votes)),
				until("the store is back", func(w *world) bool { return w.operator.restored }),
				{incident: "expired credentials", lasts: 8 * time.Minute},
			},
		},
		{
			name:  "one member is faulty during the trial of its head",
			story: clusterOf(clusterSetting{roles: []role{headRole, quorumRole}, programs: bareBoots}, 1, 3),
			steps: []step{
				shipping(headRole, noBug),
				until("the head works with it", atLeastOf(1, withCode(1), isKnownToPass)),
				hitting("a member hangs", ofRole(quorumRole), func(w *world, m *machine) { w.hangCommand(m, step{lasts: forever}) }),
				within(0, "the trial keeps it", atLeastOf(1, (*world).isHung)).later(2 * tolerance),
				until("it is replaced", noneOf((*world).isHung)),
			},
		},
		{
			name: "a member that never joins keeps two new slots empty", story: quorumWithProgram(3),
			steps: []step{
				{incident: "image that never joins"},
				until("a machine has it", atLeastOf(1, lacking(withFirstImage))),
				{incident: "failing change command", lasts: 15 * time.Minute},
				until("it starts after a long wait", atLeastOf(1, lacking(withFirstImage), (*world).commandExists)),
				{incident: "count of 5", act: func(w *world, _ step) bool {
					w.quorum().spec.Count = 5
					w.newImage(w.quorum(), sound)
					return true
				}},
				within(2*time.Hour, "five members vote", atLeastOf(5, (*world).votes)),
			},
		},
		{
			name:  "a short cut hits a quorum that the shape lacks",
			story: clusterOf(clusterSetting{roles: []role{quorumRole, workerRole}, programs: bareBoots}, 3, 2).with(warmUpOf(0)),
			steps: []step{
				until("the founders vote", atLeastOf(3, (*world).votes)),
				hitting("one is slow to pass its check", allTraits(ofRole(quorumRole), ofSlot(1)), warmUpSlowly),
				until("the workers know only the others", atLeastOf(2, ofRole(workerRole), isKnownToPass, func(_ *world, m *machine) bool {
					return !slices.ContainsFunc(m.command.servers, func(server *machine) bool { return server.index == 1 })
				})),
				{wait: 10 * time.Minute, incident: "shape without the quorum", lasts: 6 * time.Minute},
				{wait: 2 * time.Minute, incident: "network cut", pick: 2, lasts: 50 * time.Second},
				throughout(2*time.Minute, "the workers keep running", atLeastOf(2, ofRole(workerRole), (*world).commandRuns)),
			},
		},
	})
}

// A member with an old image keeps its command, because the next one may need the new image.
func TestAMemberWithAnOldImageKeepsItsCommand(t *testing.T) {
	oneHasChanged := []step{shipping(quorumRole, noBug), until("one member works with it", atLeastOf(1, withCode(1), isKnownToPass))}
	anotherHangs := hitting("another member hangs", allTraits(withCode(0), (*world).votes), func(w *world, m *machine) {
		w.hangCommand(m, step{lasts: 12 * time.Minute})
	})
	keepsCommand := within(0, "it keeps its command", atLeastOf(1, withFirstImage, withCode(1)))
	playDrills(t, []drill{
		{
			name: "it only lacks a majority", story: quorumWithProgram(3),
			steps: slices.Concat(oneHasChanged, []step{
				anotherHangs.later(10 * time.Second), anotherHangs, shippingWithImage(quorumRole, sound), keepsCommand.later(10 * time.Minute)}),
		},
		{
			name: "its hand-over crashes it", story: quorumWithProgram(3, withHandOvers),
			steps: slices.Concat(oneHasChanged, []step{
				{wait: 10 * time.Second, incident: "crashing hand-overs", lasts: 20 * time.Minute}, shippingWithImage(quorumRole, sound),
				until("its command exits", noneOf(withCode(1), (*world).commandExists)), keepsCommand.later(15 * time.Minute)}),
			shows: []incident{crashedHandOver},
		},
		{
			// The service presumes that such a member has the desired image, until a drain says otherwise.
			name: "it was taken back, and is drained", story: quorumWithProgram(3),
			steps: []step{
				{incident: "lost store"}, {incident: "good image"},
				until("the members are taken back", atLeastOf(3, wasTakenBack)),
				{wait: time.Minute, incident: "check that stops working", lasts: 10 * time.Minute},
				{wait: time.Minute, incident: "drain of a group"},
				{wait: 10 * time.Second, incident: "command that needs the image", act: func(w *world, _ step) bool {
					g := w.quorum()
					w.ship(g, build{g.newCode(code{leastImage: g.image.number}), g.wanted.hooks})
					return true
				}},
				throughout(10*time.Minute, "they keep their command", atLeastOf(3, withCode(0))),
			},
		},
	})
}

// A member that a program has broken gets each correction, whatever its image is, because it cannot be replaced while it is down.
func TestABrokenMemberWithAnOldImageIsCorrected(t *testing.T) {
	corrections := []step{
		until("the bad program has arrived", atLeastOf(1, withCode(1))),
		shippingWithImage(quorumRole, sound).later(time.Minute),
		until("a member exits with the correction", atLeastOf(1, withFirstImage, withCode(2), lacking((*world).commandExists))),
		until("the service calls for a person", callsForPerson(quorumRole)),
		{incident: "correction for the old image", act: func(w *world, _ step) bool { w.backport(w.quorum()); return true }},
		until("it works with that", atLeastOf(1, withFirstImage, withCode(3), (*world).passesCheck)),
	}
	bad := shipping(quorumRole, exitsAtOnce)
	playDrills(t, []drill{
		{name: "it is a single database", story: quorumWithProgram(1), steps: append([]step{bad}, corrections...)},
		{name: "it has to hand over", story: quorumWithProgram(3, withHandOvers), steps: append([]step{bad}, corrections...), shows: []incident{movedShard}},
		{name: "the majority needs it", story: quorumWithProgram(3), steps: append([]step{bad, switchingOff(ofSlot(2)).later(2 * time.Minute)}, corrections...)},
		{
			name: "it is a founder that was taken back", story: quorumWithProgram(3, warmUpOf(0)),
			steps: []step{
				shipping(quorumRole, neverServes).later(10 * time.Second),
				until("the founders start with it", atLeastOf(3, withCode(1))),
				{wait: 30 * time.Second, incident: "lost store"},
				until("they are taken back", atLeastOf(3, wasTakenBack)),
				{wait: time.Minute, incident: "good image"}, shipping(quorumRole, noBug),
				until("all get the correction", atLeastOf(3, wasTakenBack, withCode(2))),
			},
		},
	})
}
