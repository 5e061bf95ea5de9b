// This file tests nodes that are ready before they have shown that they can work.

package leaving_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// unproven returns a group of one ready node. Each of its nodes is marked while it boots.
func unproven(t *testing.T) *world {
	w := newWorld(t, group("w", 1, recommended))
	w.onEvent = func(e provisioning.Event) {
		if e.Kind == provisioning.EventStage && e.To == provisioning.StageBootstrapRunning {
			w.c.Deliver(provisioning.Observation{Kind: provisioning.NodeUnproven, Node: e.Node, Attempt: e.Attempt})
		}
	}
	return w.up()
}

func (w *world) prove(slot provisioning.LogicalNodeID) {
	w.tell(provisioning.NodeProven, w.in(slot))
	w.run(time.Second)
}

func TestAnUnprovenNodeGivesNoFirstFallback(t *testing.T) {
	w := unproven(t)
	w.run(day)
	w.restart(time.Minute)
	w.run(time.Hour)
	w.setImage("v2")
	w.run(time.Minute)
	require.Empty(t, w.fallback())
}

func TestAnUnprovenNodeReplacesNoFallback(t *testing.T) {
	w := unproven(t)
	w.prove("w-0")
	w.setImage("v2")
	w.run(day)
	require.Equal(t, 1, w.serving("v2"))
	require.Equal(t, "v1", w.fallback())

	w.prove("w-1")
	w.run(10 * time.Minute)
	w.prove("w-0")
	w.run(time.Hour)
	w.setImage("v3")
	w.run(time.Minute)
	require.Equal(t, "v2", w.fallback())
}

// The node waits for an hour, as when its job system is down. That shows nothing about its image.
func TestTheHalfHourOfANodeBeginsWhenItIsFirstProven(t *testing.T) {
	w := unproven(t)
	w.prove("w-0")
	w.setImage("v2")
	w.run(5 * time.Minute)
	w.prove("w-1")
	w.run(time.Hour)
	w.prove("w-0")
	w.run(10 * time.Minute)
	w.restart(time.Minute)
	w.tell(provisioning.NodeUnproven, w.in("w-0"))
	w.run(time.Minute)
	w.prove("w-0")
	w.run(15 * time.Minute)
	require.Equal(t, "v1", w.fallback())
	w.run(10 * time.Minute)
	require.Empty(t, w.fallback(), "a second proof does not begin the half hour anew")
}

// The only node that has ever worked is given back before the rollout is done.
func TestAProvenStandInGivesTheFirstFallback(t *testing.T) {
	w := unproven(t)
	w.job("w-0", time.Hour)
	w.setImage("v2")
	w.run(5 * time.Minute)
	w.prove("w-1")
	w.setCount("w", 0)
	w.run(2 * time.Hour)
	require.Zero(t, w.Cloud.LiveTotal())

	w.restart(time.Minute)
	w.setImage("v3")
	w.run(time.Minute)
	require.Equal(t, "v2", w.fallback())
}

// The next spec comes while the first agent still connects, and it is bad.
func TestAnOutdatedNodeGivesTheFirstFallbackOnceItIsProven(t *testing.T) {
	w := unproven(t)
	w.OnCall = bootsOnly("v2", func(int) bool { return false })
	w.setImage("v2")
	w.run(time.Second)
	w.prove("w-0")
	w.run(time.Hour)
	require.True(t, w.halted())
	w.restart(time.Minute)
	require.Equal(t, "v1", w.fallback())
}

func TestAnUnprovenCanaryIsNotUp(t *testing.T) {
	w := unproven(t)
	w.prove("w-0")
	w.setImage("v2")
	w.run(day)
	require.Equal(t, 1, w.serving("v1"))
	require.Equal(t, 1, w.c.Status().Groups[0].Up)
	require.Contains(t, w.explain("w-1"), "has yet to show that it can work")
	require.Regexp(t, "; w-1[^;]* has yet to show that it can work", w.c.ExplainCluster().String())

	w.prove("w-1")
	w.run(time.Minute)
	require.NotContains(t, w.c.ExplainCluster().String(), "has yet to show")
	require.Zero(t, w.serving("v1"))
}

func TestAnUnprovenNodeSaysSoWithoutARollout(t *testing.T) {
	w := unproven(t)
	w.prove("w-0")
	w.run(time.Hour)
	w.setCount("w", 3)
	w.run(time.Hour)
	require.Contains(t, w.explain("w-2"), "has yet to show that it can work")
	require.Regexp(t, "; 2 like w-1[^;]* has yet to show that it can work", w.c.ExplainCluster().String())
}
