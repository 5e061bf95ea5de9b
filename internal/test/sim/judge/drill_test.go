//go:build proof

// This file has stories that are written down and not drawn. Each leads a quorum to the moment at which one safeguard
// matters, which only a few random stories reach. Package planted removes these safeguards, and expects an offence.

package judge

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

type drill struct {
	name    string
	cluster clusterSetting
	size    int // of the quorum
	steps   []step
	shows   incident // besides its steps
}

var drills = []drill{
	{
		// Three of five members are left, so the sick one must stay although the other two look like a majority.
		name: "a sick member beside two that are gone", cluster: clusterSetting{roles: []role{headRole, quorumRole}}, size: 5,
		steps: []step{{incident: "command that hangs", pick: 2, lasts: 35 * time.Minute},
			{incident: "shortage"}, {incident: "shortage", lasts: 35 * time.Minute}},
		shows: foundedDatabase,
	},
	{
		name: "a drain while no member can be removed", cluster: clusterSetting{roles: []role{quorumRole}}, size: 3,
		steps: []step{{incident: "failing change command", lasts: 10 * time.Minute}, {incident: "drain of a group"}},
		shows: memberTurn,
	},
	{
		name: "a drain with successors that pass early", cluster: clusterSetting{roles: []role{quorumRole}, passesEarly: true}, size: 3,
		steps: []step{{incident: "drain of a group"}},
		shows: memberTurn,
	},
	{
		name: "a power cut that a watcher reports", cluster: clusterSetting{roles: []role{quorumRole}}, size: 3,
		steps: []step{{incident: "majority that is off", pick: 1, lasts: 12 * time.Minute},
			{wait: 15 * time.Minute, incident: "power cut", lasts: 12 * time.Minute}},
		shows: returnedDisk,
	},
	{
		name: "a program that lacks its quorum", cluster: clusterSetting{roles: []role{quorumRole}}, size: 3,
		steps: []step{{incident: "program without the quorum", lasts: 5 * time.Minute}},
		shows: foundedDatabase,
	},
	{
		name: "a hand-over that crashes", cluster: clusterSetting{roles: []role{quorumRole}, handsOver: true}, size: 3,
		steps: []step{{incident: "crashing hand-overs", lasts: 6 * time.Minute}},
		shows: crashedHandOver,
	},
	{
		name: "a failed check beside a hand-over", cluster: clusterSetting{roles: []role{quorumRole}, handsOver: true}, size: 5,
		steps: []step{{incident: "failure beside a hand-over"}},
		shows: movedShard,
	},
	{
		name: "a loss beside a member that stops", cluster: clusterSetting{roles: []role{quorumRole}, reportsNews: true}, size: 3,
		steps: []step{{incident: "loss beside a member that stops"}},
		shows: calledToSwitchOn,
	},
}

func (d drill) story() story {
	s := story{incidents: wayBackIncidents, steps: d.steps, setting: setting{seed: 2, phonesHome: true, checks: true, cluster: &d.cluster,
		unreachable: provisioning.ClassNotStarted, expired: provisioning.ClassRejected, dialTimeout: time.Second}}
	s.cluster.warmUp = 5 * time.Minute
	for _, r := range d.cluster.roles {
		g := s.cluster.specOf(r)
		if g.Count = 1; r == quorumRole {
			g.Count = d.size
		}
		s.groups = append(s.groups, g)
	}
	if d.cluster.programs != "" {
		s.usePrograms(d.cluster.programs)
	}
	return s
}

func playDrills(t *testing.T, drills []drill) {
	for _, d := range drills {
		t.Run(d.name, func(t *testing.T) {
			v := play(t, d.story(), nil)
			if *logs {
				play(t, d.story(), t.Output())
			}
			require.Empty(t, v.first)
			require.Positive(t, v.seen[d.shows], d.shows)
			for _, s := range d.steps {
				require.Positive(t, v.seen[s.incident], s.incident)
			}
		})
	}
}
