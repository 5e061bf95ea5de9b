//go:build proof

// This file has drills in which a change of a program meets other trouble, in groups that are no quorum.

package judge

import (
	"slices"
	"testing"
	"time"
)

// A machine that works must not stop for a second untried program while the first still keeps another down.
func TestACorrectionGoesToTheBrokenWorkerFirst(t *testing.T) {
	workers := func() story {
		return clusterOf(clusterSetting{roles: []role{headRole, workerRole}, programs: bareBoots}, 1, 3).
			with(func(s *story) { s.groups[1].Rollout.MaxUnavailable = 2 })
	}
	isCanary := allTraits(ofRole(workerRole), withCode(1))
	hasCanary := until("a worker has the bad program", atLeastOf(1, isCanary))
	correctionBesideSlowFetch := []step{
		hitting("the broken worker becomes slow", isCanary, slowDown),
		shipping(workerRole, noBug),
		until("a working machine has fetched the correction, and the broken one has not", func(w *world) bool {
			hasFetched := func(_ *world, m *machine) bool { return m.disk.fetched.code == m.group.wanted.code }
			return atLeastOf(1, ofRole(workerRole), hasFetched)(w) && noneOf(isCanary, hasFetched)(w)
		}),
	}
	playDrills(t, []drill{
		{
			name: "a working machine fetches it before the broken one", story: workers(),
			steps: slices.Concat([]step{shipping(workerRole, exitsAtOnce), hasCanary,
				until("its command has exited", noneOf(isCanary, (*world).commandExists)).later(time.Minute)}, correctionBesideSlowFetch),
		},
		{
			name: "a failing setup runs again", story: workers(),
			steps: slices.Concat([]step{shipping(workerRole, failsSetup), hasCanary,
				until("its setup has failed", noneOf(isCanary, (*world).commandExists)),
				until("its setup runs again", atLeastOf(1, isCanary, (*world).commandExists))}, correctionBesideSlowFetch),
		},
		{
			name: "the broken worker has rebooted", story: workers(),
			steps: slices.Concat([]step{shipping(workerRole, neverServes), hasCanary,
				hitting("it reboots", isCanary, func(w *world, m *machine) { w.reboot(m, step{}) }).later(20 * time.Second),
				until("its command runs again", atLeastOf(1, isCanary, (*world).commandExists))}, correctionBesideSlowFetch),
		},
	})
}

func TestAChangeMeetsAnAccident(t *testing.T) {
	withWorkers := clusterSetting{roles: []role{headRole, workerRole}, programs: bareBoots, restoresPrograms: true}
	playDrills(t, []drill{
		{
			name: "the canary is silent when the service starts", story: clusterOf(withWorkers, 1, 3).
				with(func(s *story) { s.groups[1].Rollout.MaxUnavailable = 2 }),
			steps: []step{
				shipping(workerRole, neverServes),
				until("a worker has the bad program", atLeastOf(1, withCode(1))),
				hitting("it freezes", withCode(1), func(w *world, m *machine) { w.fail(m, hung) }),
				{incident: "deploy", lasts: time.Minute},
				within(0, "the other workers keep their program", atLeastOf(2, ofRole(workerRole), withCode(0))).later(8 * time.Minute),
			},
		},
		{
			name: "only a forgotten head has the later program", story: clusterOf(withWorkers, 1, 1),
			steps: []step{
				{incident: "restore", lasts: 20 * time.Minute},
				{incident: "drain of a group"},
				until("the head has a successor", func(w *world) bool { return len(w.groups[0].rented) > 1 && w.hasSettled(w.groups[0]) }),
				shipping(headRole, noBug),
				until("the store has forgotten it", atLeastOf(1, withCode(1), func(_ *world, m *machine) bool { return m.forgotten })),
				within(0, "no head has the earlier program", noneOf(ofRole(headRole), withCode(0))).later(25 * time.Minute),
			},
			shows: []incident{olderProgram},
		},
		{
			name:  "a group gets its first program before any machine has worked",
			story: clusterOf(clusterSetting{roles: []role{headRole}, programs: laterPrograms}, 1).with(warmUpOf(0)),
			steps: []step{
				until("the head boots", atLeastOf(1, hasCalled, lacking((*world).commandExists))),
				shipping(headRole, exitsLater),
				until("the program seems to work", atLeastOf(1, withCode(1), isKnownToPass)),
				until("the service calls for a person", callsForPerson(headRole)),
				within(0, "the head has kept its machine", func(w *world) bool { return len(w.groups[0].rented) == 1 }).later(20 * time.Minute),
			},
		},
		{
			name:  "a bad disk size is corrected during the trial of a program",
			story: clusterOf(clusterSetting{roles: []role{headRole}, programs: bareBoots}, 1).with(deploysChange("disk")),
			steps: []step{
				shipping(headRole, noBug),
				until("the head works with it", atLeastOf(1, withCode(1), isKnownToPass)),
				{incident: "image whose command exits"},
				until("its successor exits", atLeastOf(1, func(_ *world, m *machine) bool { return m.hasQuit })),
				until("the service calls for a person", callsForPerson(headRole)),
				within(0, "the trial has kept that machine", func(w *world) bool { return len(w.groups[0].rented) == 2 }),
				{incident: "good image"},
				within(tolerance, "a head works on a good disk", func(w *world) bool { return w.hasSettled(w.groups[0]) }),
			},
		},
	})
}

func TestACommandKeepsItsTimeWhenItsMachineHasToGo(t *testing.T) {
	var drills []drill
	for name, why := range map[string]step{"it is drained": {incident: "drain of a group", pick: 1}, "it is outdated": {incident: "good image", pick: 1}} {
		drills = append(drills, drill{
			name:  name,
			story: clusterOf(clusterSetting{roles: []role{headRole, workerRole}, programs: bareBoots, stopsSlowly: true}, 1, 1).with(deploysChange("image")),
			steps: []step{
				shipping(workerRole, noBug),
				until("the command stops", atLeastOf(1, func(_ *world, m *machine) bool { return m.isStopping() })),
				why.later(2 * time.Minute), // which is all that a script grants by default
			},
			shows: []incident{slowStop},
		})
	}
	playDrills(t, drills)
}

// The drain of a proxy must not make its group look as if it had no change command, even for a moment. These proxies wait for
// each other, so the controller keeps asking about them just as it asks about the server.
func TestProxiesAreDrainedJustAsAServerIs(t *testing.T) {
	drill{
		story: clusterOf(clusterSetting{roles: []role{quorumRole, workerRole}, workersReload: true, programs: bareBoots}, 3, 4).
			with(func(s *story) {
				g := &s.groups[1]
				g.GroupID, g.Rollout.Surge, g.Rollout.MaxUnavailable = "proxy", 0, 1 // simultaneous calls go in the order of their names
			}),
		steps: []step{{wait: 10 * time.Minute, incident: "drain of a group", pick: 1}, {incident: "drain of a group"}},
		shows: []incident{proxiedLeave},
	}.play(t)
}

// All ranks of a round need one program, however they come to it.
func TestAGangChangesItsProgram(t *testing.T) {
	gang := func(size int) story {
		return clusterOf(clusterSetting{roles: []role{gangRole}, programs: bareBoots, ranksExit: true}, size).with(deploysChange("image"))
	}
	lose := func(w *world, m *machine) { w.fail(m, gone) }
	isHalted := func(w *world) bool {
		return w.serves() && w.process.controller.Driver().StatusOf(w.groups[0].spec.GroupID).Halted > 0
	}
	provenImage := warmUpOf(40 * time.Minute) // so that a halt has a fallback
	playDrills(t, []drill{
		{
			name: "a new rank arrives just as the program is deployed", story: gang(3),
			steps: []step{
				hitting("loss of a rank", ofSlot(2), lose),
				until("its successor calls the service", atLeastOf(1, ofSlot(2), hasCalled)),
				{incident: "deploy", lasts: 3 * time.Minute}, shipping(gangRole, noBug).later(time.Minute),
				hitting("another rank becomes slow", ofSlot(0), slowDown),
				until("all ranks work with the program", atLeastOf(3, withCode(1), isKnownToPass)),
			},
		},
		{
			name: "a rank comes back from a cut after the others have switched", story: gang(2),
			steps: []step{
				{incident: "network cut", pick: 2, lasts: 90 * time.Second},
				shipping(gangRole, noBug).later(30 * time.Second),
				until("one rank has stopped, and the other is cut off", func(w *world) bool {
					return noneOf(ofSlot(1), (*world).commandExists)(w) && atLeastOf(1, ofSlot(0), lacking((*world).reachable))(w)
				}),
				within(5*time.Minute, "both work with the program", atLeastOf(2, withCode(1), isKnownToPass)),
			},
		},
		{
			name: "a third program comes before all ranks have the second", story: gang(2),
			steps: []step{
				hitting("loss of a rank", ofSlot(1), lose),
				until("it has a successor", atLeastOf(1, ofSlot(1))),
				{incident: "the other rank cannot fetch", lasts: 8 * time.Minute, act: func(w *world, s step) bool {
					w.seed |= 1 // see cannotFetch
					return begin(failingFetches)(w, s)
				}},
				shipping(gangRole, noBug),
				until("the successor has the second program", atLeastOf(1, withCode(1))),
				within(0, "the other rank has the first", atLeastOf(1, withCode(0))),
				shipping(gangRole, noBug),
			},
			shows: []incident{failedFetch},
		},
		{
			name: "a halt leaves one rank with the new image and program", story: gang(2).with(provenImage),
			steps: []step{
				shippingWithImage(gangRole, sound),
				until("a rank has the new image", atLeastOf(1, lacking(withFirstImage))),
				{incident: "the image is deleted", act: func(w *world, _ step) bool {
					w.groups[0].image.flaw = invalid
					for _, m := range w.machinesThat(lacking(withFirstImage))[1:] {
						lose(w, m)
					}
					return true
				}},
				until("the rollout halts", isHalted),
				within(0, "that rank is left", atLeastOf(1, lacking(withFirstImage))),
				until("the gang works with its old image", atLeastOf(2, withFirstImage, withCode(0), isKnownToPass)),
			},
		},
		{
			name: "a halt brings a rank with the last good program to others with a later one", story: gang(2).with(provenImage),
			steps: []step{
				shipping(gangRole, neverServes),
				until("all ranks have the bad program", atLeastOf(2, withCode(1))),
				{incident: "further rank with an invalid image", act: func(w *world, _ step) bool {
					w.groups[0].spec.Count++
					w.newImage(w.groups[0], invalid)
					return w.deploy(step{lasts: time.Second})
				}},
				until("the rollout halts", isHalted),
				within(0, "the old ranks are left", atLeastOf(2, withCode(1), func(_ *world, m *machine) bool { return !m.leaving })),
				until("the gang works with the good program", atLeastOf(3, withCode(0), isKnownToPass)),
			},
		},
		{
			// The controller would ask the provider only after the tolerance, which starts over with a restored store.
			name: "a rank vanishes between a backup and its restore", story: gang(3),
			steps: []step{
				{incident: "restore", lasts: 2 * time.Minute},
				{wait: time.Minute, incident: "silent loss"},
				until("the service runs with the backup", func(w *world) bool { return w.operator.restored && w.serves() }),
				within(tolerance/2, "the rank has a successor", atLeastOf(3)),
			},
		},
	})
}
