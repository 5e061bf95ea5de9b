//go:build proof

// This file has drills for quorums. Package planted removes the safeguards that they reach, and expects an offence.

package judge

import "time"

var quorumDrills = []drill{
	{
		// Three of five members are left, so the sick one must stay although the other two look like a majority.
		name: "a sick member beside two that are gone", story: clusterOf(clusterSetting{roles: []role{headRole, quorumRole}}, 1, 5),
		steps: []step{{incident: "command that hangs", pick: 2, lasts: 35 * time.Minute},
			{incident: "shortage"}, {incident: "shortage", lasts: 35 * time.Minute}},
		shows: []incident{foundedDatabase},
	},
	{
		name: "a drain while no member can be removed", story: clusterOf(clusterSetting{roles: []role{quorumRole}}, 3),
		steps: []step{{incident: "failing change command", lasts: 10 * time.Minute}, {incident: "drain of a group"}},
		shows: []incident{memberTurn},
	},
	{
		name: "a drain with successors that pass early", story: clusterOf(clusterSetting{roles: []role{quorumRole}, passesEarly: true}, 3),
		steps: []step{{incident: "drain of a group"}},
		shows: []incident{memberTurn},
	},
	{
		name: "a power cut that a watcher reports", story: clusterOf(clusterSetting{roles: []role{quorumRole}}, 3),
		steps: []step{{incident: "majority that is off", pick: 1, lasts: 12 * time.Minute},
			{wait: 15 * time.Minute, incident: "power cut", lasts: 12 * time.Minute}},
		shows: []incident{returnedDisk},
	},
	{
		name: "a program that lacks its quorum", story: clusterOf(clusterSetting{roles: []role{quorumRole}}, 3),
		steps: []step{{incident: "program without the quorum", lasts: 5 * time.Minute}},
		shows: []incident{foundedDatabase},
	},
	{
		name: "a hand-over that crashes", story: clusterOf(clusterSetting{roles: []role{quorumRole}, handsOver: true}, 3),
		steps: []step{{incident: "crashing hand-overs", lasts: 6 * time.Minute}},
		shows: []incident{crashedHandOver},
	},
	{
		name: "a failed check beside a hand-over", story: clusterOf(clusterSetting{roles: []role{quorumRole}, handsOver: true}, 5),
		steps: []step{{incident: "failure beside a hand-over"}},
		shows: []incident{movedShard},
	},
	{
		name: "a loss beside a member that stops", story: clusterOf(clusterSetting{roles: []role{quorumRole}}, 3),
		steps: []step{{incident: "loss beside a member that stops"}},
		shows: []incident{calledToSwitchOn},
	},
	{
		// The last member is no quorum of one, although no slot is left to show that the others are missing.
		name: "a new head beside a quorum that the shape lacks", story: clusterOf(clusterSetting{roles: []role{headRole, quorumRole}}, 1, 3),
		steps: []step{{incident: "shape without the quorum", lasts: 45 * time.Minute},
			hitting("first loss", ofRole(quorumRole), vanish).later(time.Minute), hitting("second loss", ofRole(quorumRole), vanish),
			hitting("lost head", ofRole(headRole), vanish).later(10 * time.Minute), freeOf(20*time.Minute, memberRestart)},
	},
}
