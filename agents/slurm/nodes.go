// This file reads the nodes of the cluster.

package slurm

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning/agents"
)

const (
	leaveReason = "its machine is given back" // marks the drains of this package
	slurmUser   = "slurm"
)

type node struct {
	states     []string // such as IDLE and DRAIN
	partitions []string
	freeCPUs   int
	held       bool // an administrator has closed it
}

var reasonPattern = regexp.MustCompile(` Reason=(.*?) \[([^\[\]@]+)@[^\[\]]*\]`)

// listNodes uses scontrol, because sinfo leaves out a node that has joined no partition.
func listNodes(ctx context.Context) (map[string]node, error) {
	out, err := run(ctx, "scontrol", "--all", "--oneliner", "show", "nodes")
	if err != nil {
		return nil, err
	}
	nodes := map[string]node{}
	for line := range strings.Lines(out) {
		if !strings.HasPrefix(line, "NodeName=") {
			continue // "No nodes in the system", or a further line of a reason
		}
		fields := map[string]string{}
		for _, word := range slices.Backward(strings.Fields(line)) { // the first wins, because free text comes last
			key, value, _ := strings.Cut(word, "=")
			fields[key] = value
		}
		usable, err1 := strconv.Atoi(fields["CPUEfctv"])
		used, err2 := strconv.Atoi(fields["CPUAlloc"])
		if err1 != nil || err2 != nil || fields["State"] == "" {
			return nil, fmt.Errorf("slurm: scontrol has printed a node without State, CPUEfctv or CPUAlloc: %.200q", line)
		}
		reason := reasonPattern.FindStringSubmatch(line)
		nodes[fields["NodeName"]] = node{
			states:     strings.Split(fields["State"], "+"),
			partitions: strings.Split(fields["Partitions"], ","),
			freeCPUs:   usable - used,
			held:       reason != nil && reason[1] != leaveReason && reason[2] != slurmUser,
		}
	}
	return nodes, nil
}

func (n node) is(states ...string) bool {
	return slices.ContainsFunc(n.states, func(state string) bool { return slices.Contains(states, state) })
}

func (n node) isBusy() bool { return n.is("ALLOCATED", "MIXED", "COMPLETING") }

func (n node) takesJobsOf(partition string) bool {
	return n.is("IDLE", "MIXED") && !n.is("DRAIN", "FAIL", "NOT_RESPONDING", "INVALID_REG") && slices.Contains(n.partitions, partition)
}

func (n node) stateIn(partition string) agents.State {
	switch {
	case n.isBusy():
		return agents.Busy
	case n.takesJobsOf(partition):
		return agents.Idle
	case n.held:
		return agents.Held
	}
	return agents.Offline
}

// anyIn reports whether a partition has one of the nodes.
func anyIn(nodes map[string]node, partition string) bool {
	for _, n := range nodes {
		if slices.Contains(n.partitions, partition) {
			return true
		}
	}
	return false
}
