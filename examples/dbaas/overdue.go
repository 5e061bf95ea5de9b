// This file bounds what a backup can cost. MaxDuration ends the command of a job, but its machine stays billed until the outputs
// have arrived. If they are refused, as when they exceed MaxOutputs or the disk is full, the library waits for a person.

package main

import (
	"context"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

// deliveryTimeout is how long the machine of a job may outlive its MaxDuration.
const deliveryTimeout = time.Hour

// EndOverdueBackups destroys the machines that have outlived deliveryTimeout, until ctx ends. Their jobs then fail.
func (s *Service) EndOverdueBackups(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Minute):
		}
		for _, name := range s.Names() {
			if c, err := s.Get(name); err == nil { // otherwise it is gone, or the manager has logged why it cannot start
				endOverdueJob(c, "backup")
			}
		}
	}
}

// endOverdueJob goes by the age of the machine and not of the run, because the next run inherits a machine that is stuck.
func endOverdueJob(c clusters.Cluster, id provisioning.NodeGroupID) {
	task, driver := c.Spec.Groups[id].Members.Task, c.Controller.Driver()
	if task == nil {
		return
	}
	for _, n := range driver.NodesOf(id) {
		if readyAt := n.Record.ReadyAt; !readyAt.IsZero() && driver.Clock(time.Now()).Sub(readyAt) > task.MaxDuration+deliveryTimeout {
			key := provisioning.ExternalKey{Run: c.RunID, Node: n.Record.Node, Attempt: n.Attempt}
			c.Controller.Lost(key.Token(), "its outputs are overdue")
		}
	}
}
