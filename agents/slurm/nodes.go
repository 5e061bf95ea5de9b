// This file reads the nodes of the cluster, and says what their states mean.

package slurm

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	leaveReason = "its machine is given back" // marks the drains of this package
	slurmUser   = "slurm"
	healthMark  = "NHC:" // begins the reasons of LBNL Node Health Check, which runs as root
)

// faults begin the reasons with which Slurm closes a node. The user of a reason is not enough to tell, because
// slurmstepd runs as root, like an administrator.
var faults = []string{"Not responding", "ResumeTimeout", "Node unexpectedly rebooted", "Prolog error", "Epilog error", "Job env setup error",
	"Kill task failed", "SlurmdSpoolDir is full", "batch job complete failure", "Batch job missing", "Duplicate jobid", healthMark}

// cluster has the nodes by their names.
type cluster map[string]node

type node struct {
	fields       map[string]string // as scontrol prints them
	states       []string          // such as IDLE and DRAIN
	partitions   []string
	freeCPUs     int
	reason, user string // why it is closed, and who has said so
	use
	unused bool // see [node.isUnused]; only a survey of a Cloud sets it
}

var reasonPattern = regexp.MustCompile(` Reason=(.*?) \[([^\[\]@]+)@[^\[\]]*\]`)

// listNodes uses scontrol, because sinfo leaves out a node that has joined no partition.
func listNodes(ctx context.Context) (cluster, error) {
	out, err := run(ctx, "scontrol", "--all", "--oneliner", "show", "nodes")
	if err != nil {
		return nil, err
	}
	nodes := cluster{}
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
		n := node{
			fields:     fields,
			states:     strings.Split(strings.ReplaceAll(fields["State"], "*", "+NOT_RESPONDING"), "+"),
			partitions: strings.Split(fields["Partitions"], ","),
			freeCPUs:   usable - used,
		}
		if reason := reasonPattern.FindStringSubmatch(line); reason != nil {
			n.reason, n.user = reason[1], reason[2]
		}
		nodes[fields["NodeName"]] = n
	}
	return nodes, nil
}

func (n node) is(states ...string) bool {
	return slices.ContainsFunc(n.states, func(state string) bool { return slices.Contains(states, state) })
}

// isUp reports whether a slurmd has registered since the node was last powered down.
func (n node) isUp() bool {
	return n.states != nil && !n.is("POWERED_DOWN", "POWERING_UP", "POWERING_DOWN")
}

// hasJob asks the jobs too, because a node whose jobs are suspended is IDLE. A job on a node that Slurm
// has refused never began, although Slurm 22.05 lists it as completing for ever.
func (n node) hasJob() bool {
	return n.started || n.isUp() && !n.is("INVALID_REG") && (n.is("ALLOCATED", "MIXED", "COMPLETING") || n.awaited)
}

// isUnused reports whether Slurm counts a job on an open node, although that job has not been able to start: it
// waits for other nodes, or has just been requeued for lack of them. In the second case the node is COMPLETING while
// its epilog runs, and only the survey before shows that the job never ran.
func (n node) isUnused(before node) bool {
	if n.started || n.ready || !n.isUp() || !n.isOpen() || n.is("NOT_RESPONDING", "REBOOT_ISSUED") {
		return false
	}
	if n.is("COMPLETING") {
		return before.unused
	}
	return n.awaited
}

// closer is who keeps new jobs from a node.
type closer uint8

const (
	nobody closer = iota
	scaler
	slurmItself // for a fault of the machine
	administrator
)

func (n node) closedBy() closer {
	begins := func(prefix string) bool { return strings.HasPrefix(n.reason, prefix) }
	switch {
	case !n.is("DOWN", "DRAIN", "FAIL", "INVALID_REG"):
		return nobody
	case begins(keptMark):
		return administrator
	case n.reason == leaveReason, begins(scalerMark):
		return scaler
	case n.user == slurmUser, n.is("INVALID_REG"), slices.ContainsFunc(faults, begins):
		return slurmItself
	}
	return administrator
}

func (n node) isOpen() bool { return n.closedBy() == nobody }

// anyIn reports whether a partition has one of the nodes.
func anyIn(nodes cluster, partition string) bool {
	for _, n := range nodes {
		if slices.Contains(n.partitions, partition) {
			return true
		}
	}
	return false
}
