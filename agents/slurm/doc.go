// Package slurm lets package agents rent the nodes of a Slurm cluster, in one of two modes:
//
//   - A [Cloud] uses Slurm's power saving. Slurm chooses the nodes for each job, and the scaler rents a machine
//     for each node that it chooses. That is right for every kind of job, so prefer it.
//   - A [System] uses dynamic nodes, and counts the CPUs that the queue needs. That is enough if jobs ask for
//     nothing else, and needs no nodes in slurm.conf.
//
// Both need Slurm 22.05 or later. The service runs scontrol and squeue, as root or as Slurm's user. The image
// needs slurmd, slurm.conf and a running munged with the cluster's key. The key is the same for all nodes, so
// these machines get no secret of their own. docs/slurm.md is the manual, and has the guarantees N1 to N5.
//
// # Closed nodes
//
// A node that an administrator has drained or set down is [agents.Held]: it stays, and is billed, until it is
// resumed or its machine has to leave for another reason, such as a rollout. A node that Slurm has closed itself,
// for example after a failed prolog, is replaced. Slurm's own reasons are known by their text, or by the user
// "slurm". So a node that a health check drains as root counts as held.
package slurm
