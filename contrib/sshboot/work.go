// This file has the calls to a node that is ready: jobs, checks and the drain.

package sshboot

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/swactor/provisioning"
)

// CheckNode logs in to a machine. It fails if the disk with the agent's files is full, and
// with [ErrNoAgent] if the agent does not run. It does not call the provider about a silent
// machine, because a network cut would cause a call for each node.
func (b *Backend) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	ctx, leave, err := b.enter(ctx, nil)
	if err != nil {
		return err
	}
	defer leave()
	said, err := b.ask(ctx, Attempt{Key: req.Key, Spec: req.Spec, Lease: req.Lease, Endpoint: &req.Endpoint}, "check", nil, "well", "gone", "unwritable")
	switch said.word {
	case "gone":
		return fmt.Errorf("%w: %s", ErrNoAgent, said.details)
	case "unwritable":
		return fmt.Errorf("sshboot: cannot write to the disk of the machine: %s", said.details)
	}
	return err
}

// DrainNode keeps new jobs from the node, and returns [provisioning.ErrStillWorking] while
// a job of [Backend.Work] runs. It waits for a job that has outlived its agent, but not for
// the jobs of a machine that has rebooted or is gone.
//
// Then it sends the agent SIGTERM, and returns [provisioning.ErrNotExited] until the agent's
// processes have ended. It does not wait for a process that ignores the signal.
//
// If the call has certainly not reached the machine, the error is a NotStarted, or wraps a
// [*net.OpError] whose Op is "dial".
func (b *Backend) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	ctx, leave, err := b.enter(ctx, b.ends)
	if err != nil {
		return err
	}
	defer leave()
	if n := b.node(req.Key); n != nil {
		n.drained.Store(true)
	}
	return b.drain(ctx, Attempt{Key: req.Key, Spec: req.Spec, Lease: req.Lease, Endpoint: &req.Endpoint})
}

// drain carries out DrainNode, and the first step of a cancel.
func (b *Backend) drain(ctx context.Context, attempt Attempt) error {
	said, err := b.run(ctx, attempt, "drain", nil, "idle", "working", "exiting")
	switch said.word {
	case "working":
		return provisioning.ErrStillWorking
	case "exiting":
		return provisioning.ErrNotExited
	}
	return err
}

// Work starts a job on the node of an attempt, whose Spec may be empty. The job is a
// shell command that runs in the background, with the user and the environment of the
// agent. The error is [ErrDraining] if the node takes no more jobs, and [ErrNoAgent] if
// its agent does not run.
func (b *Backend) Work(ctx context.Context, attempt Attempt, command string) error {
	ctx, leave, err := b.enter(ctx, nil)
	if err != nil {
		return err
	}
	defer leave()
	said, err := b.run(ctx, attempt, "work", variables{"id": rand.Text(), "job": command}, "started", "draining", "gone")
	switch said.word {
	case "draining":
		return ErrDraining
	case "gone":
		return fmt.Errorf("%w: %s", ErrNoAgent, said.details)
	}
	return err
}
