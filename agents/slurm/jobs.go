// This file reads the jobs, and finds the nodes that they have.

package slurm

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// use is what the jobs say about a node.
type use struct {
	started bool // it has a job that runs or is suspended
	awaited bool // a job waits for it, or for another of its nodes, to power up
	pinned  bool // that job would fail, and not be requeued, if the node went down
	ready   bool // all nodes of such a job are up, so it is about to start
}

// jobStates is a list for squeue.
type jobStates string

const (
	withNodes   jobStates = "CONFIGURING,RUNNING,SUSPENDED,STOPPED"
	alsoPending           = withNodes + ",PENDING"
)

// waiter is a job that has yet to start.
type waiter struct {
	nodes      []string // that it waits for to power up; none if it is pending
	partitions []string
	reason     string // the first word of why it is pending
}

// readCluster makes two calls. The jobs come last, so that one which is resumed in between is seen.
func readCluster(ctx context.Context, states jobStates) (cluster, []waiter, error) {
	nodes, err := listNodes(ctx)
	if err != nil {
		return nil, nil, err
	}
	out, err := run(ctx, "squeue", "--all", "--noheader", "--array", "--states="+string(states),
		"--Format=State:0|,Requeue:0|,BatchFlag:0|,Partition:0|,NodeList:0|,Reason:0")
	if err != nil {
		return nil, nil, err
	}
	var waiters []waiter
	for line := range strings.Lines(out) {
		fields := strings.SplitN(strings.TrimSpace(line), "|", 6)
		if len(fields) < 6 {
			return nil, nil, fmt.Errorf("slurm: squeue has printed %.200q", line)
		}
		state, requeues, names := fields[0], fields[1] != "0" && fields[2] != "0", expand(fields[4])
		if state == "PENDING" {
			reason, _, _ := strings.Cut(fields[5], " ")
			waiters = append(waiters, waiter{partitions: strings.Split(fields[3], ","), reason: strings.TrimSuffix(reason, ",")})
			continue
		}
		waits := state == "CONFIGURING"
		if waits {
			waiters = append(waiters, waiter{nodes: names})
		}
		isReady := waits && !slices.ContainsFunc(names, func(name string) bool { return !nodes[name].isUp() })
		for _, name := range names {
			if n, known := nodes[name]; known {
				n.use = use{n.started || !waits, n.awaited || waits, n.pinned || waits && !requeues, n.ready || isReady}
				nodes[name] = n
			}
		}
	}
	return nodes, waiters, nil
}

var hostPattern = regexp.MustCompile(`([^,\[]+)(?:\[([\d,-]+)\])?`)

// expand returns the names in a list such as a[0-2,5],b7.
func expand(list string) (names []string) {
	for _, host := range hostPattern.FindAllStringSubmatch(list, -1) {
		if host[2] == "" {
			names = append(names, host[1])
			continue
		}
		for span := range strings.SplitSeq(host[2], ",") {
			from, to, isRange := strings.Cut(span, "-")
			if !isRange {
				to = from
			}
			first, _ := strconv.Atoi(from) // both have only digits
			last, _ := strconv.Atoi(to)
			for i := first; i <= last; i++ {
				names = append(names, fmt.Sprintf("%s%0*d", host[1], len(from), i))
			}
		}
	}
	return names
}
