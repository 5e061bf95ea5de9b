// This file reads the pending jobs, and counts the places that they need.

package slurm

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

type job struct {
	nodes, cpus int
	cpusPerNode int    // at least
	exclusive   bool   // it shares no node
	reason      string // the first word of why it is pending
}

// untried has the reasons of a job for which the scheduler may not have looked for room yet. A new
// job has Priority as soon as any other is ahead of it, even a job that can never run.
var untried = []string{"None", "Priority"}

// lacksNodes has the reasons that a new node can end. In an empty partition the reason is
// PartitionConfig. "Nodes" begins "Nodes required for job are DOWN, DRAINED or reserved".
var lacksNodes = []string{"None", "Resources", "Priority", "PartitionConfig", "PartitionNodeLimit", "ReqNodeNotAvail", "NodeDown", "Nodes"}

func listPending(ctx context.Context, partition string) ([]job, error) {
	out, err := run(ctx, "squeue", "--all", "--noheader", "--array", "--states=PENDING", "--partition="+partition, "--format=%D %C %c %h %r")
	if err != nil {
		return nil, err
	}
	var jobs []job
	for line := range strings.Lines(out) {
		var j job
		var oversubscribe string
		if _, err := fmt.Sscan(line, &j.nodes, &j.cpus, &j.cpusPerNode, &oversubscribe, &j.reason); err != nil {
			return nil, fmt.Errorf("slurm: squeue has printed %.200q: %w", line, err)
		}
		j.exclusive, j.reason = oversubscribe == "NO", strings.TrimSuffix(j.reason, ",")
		jobs = append(jobs, j)
	}
	return jobs, nil
}

type demand struct {
	places int
	// passedOver says that the scheduler has found no room for a job. The free CPUs of busy nodes
	// are then of no use to the queue, or the job would run on them.
	passedOver bool
}

func (c Config) demandOf(jobs []job) demand {
	var need demand
	widest := 0
	for _, j := range jobs {
		nodes := max(1, j.nodes, ceilDiv(j.cpus, c.CPUs)) // an empty partition says 1 for any number of tasks
		if !slices.Contains(lacksNodes, j.reason) || j.cpusPerNode > c.CPUs || c.MaxNodes > 0 && nodes > c.MaxNodes {
			continue
		}
		if j.exclusive {
			need.places += nodes * c.CPUs
		} else {
			need.places += j.cpus
		}
		widest = max(widest, nodes)
		need.passedOver = need.passedOver || !slices.Contains(untried, j.reason)
	}
	// A job with one CPU on each of three nodes needs three machines, however large they are.
	need.places = max(need.places, (widest-1)*c.CPUs+1)
	return need
}

func ceilDiv(a, b int) int { return (a + b - 1) / b }
