// This file steers histories towards situations that need several things to coincide.

package main

import (
	"math"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// theme makes some rules much more likely to apply than they are in a wholly random history. For example, a machine
// with data comes back only if its group is Stateful, its tenant holds it, and it recovers before anybody gives it up.
type theme struct {
	name    string
	weight  int
	adjust  func(*history) // changes the setup, the shape or the world before the first start; may be nil
	favours []string       // the names of incidents
}

var allThemes = []theme{
	{name: "none", weight: 12},
	{"data", 6, (*history).giveGroupsData, []string{"a machine fails", "many machines fail", "report about a node", "a zone has trouble"}},
	{"old backups", 4, (*history).giveGroupsData, []string{"back the store up", "adopt machines", "replace a node", "many machines fail", "resume"}},
	{"rollouts", 6, (*history).watchRollouts, []string{"deploy an image", "a machine fails", "a node runs its last job", "retry a rollout"}},
	{"outages", 4, (*history).watchRollouts, []string{"many machines fail", "a failure spreads", "a long silence", "deploy an image"}},
	{"the brake", 3, (*history).replaceSuspects, []string{"a failure spreads", "a failure spreads", "machines get jobs", "deploy an image"}},
	{"the cap", 4, (*history).competeForMoney, []string{"resize a group", "a zone has trouble"}},
	{"throttling", 3, nil, []string{"a provider has trouble", "update the shape", "replace a node"}},
	{"interrupted drains", 3, nil, []string{"machines get jobs", "retire a node", "end the process", "pause", "a provider has trouble"}},
	{"a large group", 1, (*history).enlargeGroup, []string{"a provider has trouble", "the process is busy", "many machines fail"}},
	{"the last attempts", 1, (*history).useUpAttempts, []string{"replace a node"}},
}

func (h *history) drawTheme() theme {
	var weighted []theme
	for _, t := range allThemes {
		weighted = append(weighted, slices.Repeat([]theme{t}, t.weight)...)
	}
	return pick(h.dice, weighted...)
}

// useAllAbilities gives the service a controller, a store, and providers that list and usually check their machines.
func (h *history) useAllAbilities() {
	h.setup.OwnLoop = false
	h.setup.HasStore = true
	h.setup.InventoryInterval = 0
	for _, kind := range providerKinds {
		h.setup.Abilities[kind] = pick(h.dice, doesAll, doesAll, listsAndDrains)
	}
}

func (h *history) giveGroupsData() {
	h.useAllAbilities()
	for _, id := range groupIDs {
		h.setup.Roles[id] = role{HasTenant: true, HasKeeper: h.oneIn(2), Stateful: true, AskDuringBoot: h.oneIn(2)}
		h.answers[id] = pick(h.dice, holds, holdsStopped, holdsStopped)
	}
}

func (h *history) watchRollouts() {
	h.useAllAbilities()
	h.shape.Groups = h.shape.Groups[:1]
	g := &h.shape.Groups[0]
	g.Count = 3 + h.IntN(4)
	g.Health.ToleranceSeconds = 540
	g.Rollout.Surge = pick[provisioning.Share](h.dice, 1, 2)
	g.Rollout.HaltAfter = 1 + h.IntN(4)
}

// replaceSuspects makes a group so large that its first few failures are not yet an outage.
func (h *history) replaceSuspects() {
	h.watchRollouts()
	h.shape.MaxSpendPerHour = 0
	g := &h.shape.Groups[0]
	g.Count = 6 + h.IntN(4)
	h.setup.Roles[g.GroupID] = role{}
	h.lineBudget *= 2
}

func (h *history) competeForMoney() {
	h.setup.OwnLoop = false
	h.shape.MaxSpendPerHour = h.drawCap()
	h.shape.Groups = nil
	for _, id := range groupIDs {
		h.setup.Roles[id] = role{HasTenant: true, Sized: !h.oneIn(6)}
		h.shape.Groups = append(h.shape.Groups, h.drawGroup(id, true))
	}
}

// enlargeGroup reaches the code for bursts of observations, and the rationing of look-ups, which begins after 200 have found nothing.
func (h *history) enlargeGroup() {
	h.shape.MaxSpendPerHour = 0
	h.shape.Groups[0].Count = pick(h.dice, 40, 40, 70, 300)
	h.setup.MaxInFlight = 0
	h.lineBudget *= 3
	h.cloud.slowest = 0
	for _, zone := range zones {
		h.cloud.zoneTrouble[zone] = noAddresses
	}
	h.after(h.between(0, 3*time.Minute), func() {
		clear(h.cloud.zoneTrouble)
		for _, m := range h.cloud.machines {
			m.addressAt = h.now
		}
	})
}

func (h *history) useUpAttempts() {
	h.setup.FirstAttempt = math.MaxUint64 - provisioning.NodeAttemptID(1+h.IntN(20))
}
