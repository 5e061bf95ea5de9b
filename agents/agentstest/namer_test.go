package agentstest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/agentstest"
)

// cluster is a Namer with at most one job, and at most one flaw. Like a batch scheduler, it gives the job to a name
// that has no machine yet, and it needs a few seconds and a further Settle to reopen a name.
type cluster struct {
	flaw       string
	nodes      []node
	requeueIn  time.Duration // after which a job that has lost its agent can get a name again
	hasJob     bool
	eligibleAt time.Time
}

// node is spare if it is the zero value.
type node struct {
	wanted, up, closed, hasJob bool
	final                      bool // Final has closed it
	reopensAt                  time.Time
}

func nameOf(index int) string { return fmt.Sprint("n", index) }

func (c *cluster) node(name string) *node { return &c.nodes[name[1]-'0'] }

func (c *cluster) Names() int { return len(c.nodes) }

// schedule prefers an agent that is up.
func (c *cluster) schedule() {
	var best *node
	for i := range c.nodes {
		switch n := &c.nodes[i]; {
		case n.hasJob:
			return
		case n.closed && !(n.up && c.flaw == "gives jobs to a closed agent"):
		case best == nil, n.up && !best.up:
			best = n
		}
	}
	if best != nil && c.hasJob && !time.Now().Before(c.eligibleAt) && c.flaw != "wants no name" {
		best.hasJob, best.wanted = true, !best.up
	}
}

func (c *cluster) Survey(context.Context) (agents.Survey, error) {
	c.schedule()
	s := agents.Survey{Agents: map[string]agents.State{}}
	if c.hasJob && c.flaw != "overlooks the queue" {
		s.Waiting = 1
	}
	for i, n := range c.nodes {
		switch name := nameOf(i); {
		case n.up && n.hasJob:
			if s.Agents[name] = agents.Busy; c.flaw != "counts a job that runs" {
				s.Waiting = 0
			}
		case n.up && n.closed:
			s.Agents[name] = agents.Offline
		case n.up && c.flaw == "lists an idle agent only now and then" && time.Now().Unix()%2 == 0:
		case n.up:
			s.Agents[name] = agents.Idle
		case n.closed, i == 1 && c.flaw == "hides a name":
		case n.wanted:
			if s.Wanted = append(s.Wanted, name); c.flaw == "lists a wanted name as offline" {
				s.Agents[name] = agents.Offline
			}
		default:
			s.Spare = append(s.Spare, name)
		}
	}
	if c.flaw == "lists an agent of another group" {
		s.Agents["other"] = agents.Idle
	}
	return s, nil
}

func (c *cluster) Enroll(_ context.Context, name string) (map[string]string, error) {
	n := c.node(name)
	if !n.hasJob && n.wanted && c.flaw == "enrolls only once" {
		return nil, errors.New("409")
	}
	n.wanted = n.wanted || c.flaw != "does not want an enrolled name"
	return nil, nil
}

func (c *cluster) Drain(_ context.Context, name string) error {
	n := c.node(name)
	n.closed = !n.hasJob || c.flaw != "drains only an idle agent"
	if n.hasJob && c.flaw != "drains a busy agent" {
		return provisioning.ErrStillWorking
	}
	return nil
}

func (*cluster) Remove(context.Context, string) error { return errors.New("a Namer gets no Remove") }

func (c *cluster) Settle(_ context.Context, supply agents.Supply) error {
	for i := range c.nodes {
		n := &c.nodes[i]
		switch fate, held := supply.Holders[nameOf(i)]; {
		case !held:
			c.settleFree(n, supply.Final)
		case fate == agents.Alive:
			n.closed = n.closed || n.up && !n.hasJob && c.flaw == "closes an idle holder"
		case fate == agents.Lost && c.flaw == "ignores a loss", fate == agents.Gone && n.hasJob && c.flaw == "leaves a job to a gone holder":
		case fate == agents.Lost && c.flaw == "reopens a lost name":
			*n = node{}
		case fate == agents.Lost:
			c.requeue(n)
		case !n.up && n.closed && c.flaw == "refuses old news":
			return errors.New("the node is powered down already")
		default:
			c.powerDown(n)
		}
	}
	return nil
}

func (c *cluster) settleFree(n *node, final bool) {
	switch {
	case n.up && n.hasJob && c.flaw != "ends the job of a stranger":
		n.closed = n.closed || c.flaw != "closes only an idle stranger"
	case n.up:
		c.powerDown(n)
	case final && c.flaw != "ignores Final" && !(n.wanted && c.flaw == "closes only spare names"):
		c.powerDown(n)
		n.final = true
	case c.flaw == "reopens nothing", n.final && c.flaw == "takes Final for good":
	case n.closed && !time.Now().Before(n.reopensAt):
		*n = node{}
	}
}

func (c *cluster) requeue(n *node) {
	if n.hasJob {
		c.eligibleAt = time.Now().Add(c.requeueIn)
	}
	n.hasJob, n.closed = false, true
}

func (c *cluster) powerDown(n *node) {
	c.requeue(n)
	*n = node{closed: true, reopensAt: time.Now().Add(5 * time.Second)}
}

// checkCluster also demands that every agent is stopped, and that no job is left.
func checkCluster(t *testing.T, c *cluster) (err error) {
	running := 0
	start := func(_ context.Context, name string, variables map[string]string) (func(), error) {
		assert.Equal(t, name, variables["AGENT_NAME"])
		c.node(name).up, c.node(name).wanted = true, false
		running++
		return func() { running-- }, nil
	}
	submit := func(context.Context) (func(), error) {
		c.hasJob, c.eligibleAt = true, time.Time{}
		return func() {
			c.hasJob = false
			for i := range c.nodes {
				c.nodes[i].hasJob = false
			}
		}, nil
	}
	synctest.Test(t, func(t *testing.T) {
		err = agentstest.Check(t.Context(), agentstest.Subject{System: c, Start: start, Submit: submit})
	})
	assert.Zero(t, running, c.flaw)
	assert.False(t, c.hasJob, c.flaw)
	return err
}

func TestASoundNamerPasses(t *testing.T) {
	for _, names := range []int{2, 5} {
		for _, requeueIn := range []time.Duration{0, 2 * time.Second, 2 * time.Minute} {
			c := &cluster{nodes: make([]node, names), requeueIn: requeueIn}
			require.NoError(t, checkCluster(t, c))
			require.Equal(t, make([]node, names), c.nodes, "every name is spare")
		}
	}
}

func TestCheckNamesTheRuleOfANamer(t *testing.T) {
	for flaw, want := range map[string]string{
		"overlooks the queue":                   "J1: a job that waits for its agent must count",
		"counts a job that runs":                "J1: a job that runs must not count",
		"drains a busy agent":                   "J2: Drain must return ErrStillWorking",
		"drains only an idle agent":             "J2: Drain must close a busy agent",
		"gives jobs to a closed agent":          "J2: a drained agent must get no job",
		"hides a name":                          "J5: all 3 names must be Spare",
		"lists an agent of another group":       "J5: Survey must list only the 3 names",
		"lists a wanted name as offline":        "J5: a name must be only one of",
		"wants no name":                         "J5: a job without an agent must make one name Wanted",
		"does not want an enrolled name":        "J5: a name must be Wanted from Enroll",
		"enrolls only once":                     "J5: Enroll must succeed",
		"lists an idle agent only now and then": "J6: n0 must stay listed",
		"closes an idle holder":                 "J7: Settle must leave a holder that is Alive alone",
		"ends the job of a stranger":            "J7: Settle must let an agent without a holder finish",
		"closes only an idle stranger":          "J7: Settle must close a busy agent without a holder",
		"ignores a loss":                        "J7: Settle must take the job from a holder that is Lost",
		"reopens a lost name":                   "J7: the name of a holder that is Lost must stay closed",
		"leaves a job to a gone holder":         "J7: Settle must take the job from a holder that is Gone",
		"reopens nothing":                       "J7: Settle must reopen the name",
		"refuses old news":                      "J7: Settle must succeed, also if it is repeated",
		"ignores Final":                         "J7: Final must close",
		"closes only spare names":               "J7: Final must close",
		"takes Final for good":                  "J7: a call without Final must reopen",
	} {
		c := &cluster{flaw: flaw, nodes: make([]node, 3)}
		err := checkCluster(t, c)
		require.Error(t, err, flaw)
		assert.Regexp(t, "^agentstest: "+want, err.Error(), flaw)
		if !strings.Contains(err.Error(), "names may be left") {
			assert.Equal(t, make([]node, 3), c.nodes, "%s: %v", flaw, err)
		}
	}
}

func TestANamerWithOneNameIsRefused(t *testing.T) {
	require.ErrorIs(t, checkCluster(t, &cluster{nodes: make([]node, 1)}), provisioning.ErrInvalidConfig)
}
