// This file takes a session from its first login to the start of the agent.

package sshboot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
)

const (
	// seedTimeout is how long after its create a machine may still have the keys of its
	// image. Its SSH server may start before its seed has run.
	seedTimeout = 3 * time.Minute
	// startPatience is how long StartBootstrap waits for the start of the agent. A slower
	// start goes on in the background, where it needs no permit.
	startPatience = 10 * time.Second
)

// open connects to the machine and begins to start the agent, unless it was started
// before. If the error is NotStarted, nothing was run. If it is Rejected, the
// machine cannot be used. If it is LeaseLost, the machine or the session's place on it
// is gone. Otherwise the agent may be running.
func (s *session) open(ctx context.Context) error {
	s.stage(provisioning.BootstrapStageCreated)
	if err := s.connect(ctx); err != nil {
		seeding := s.machine.probe && s.lookup.CreatesSent > 0 && s.lookup.Now.Sub(s.lookup.LastCreateAt) < seedTimeout
		if !seeding && (errors.Is(err, remote.ErrHostKey) || errors.Is(err, remote.ErrLogin)) {
			return provisioning.Rejected(err)
		}
		return cmp.Or(s.gone(ctx), provisioning.NotStarted(err))
	}
	if s.node.cutOff.Load() {
		return nil
	}
	waiting, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()
	if err := s.start(waiting); err != nil && (final(err) || ctx.Err() != nil) {
		s.node.cutOff.Store(ctx.Err() != nil)
		s.release()
		return err
	}
	return nil
}

// start waits for cloud-init, runs the verify commands and starts the agent. The machine
// records each step, so a repeated start continues where the last one was cut off.
func (s *session) start(ctx context.Context) error {
	state, err := s.awaitSetup(ctx)
	if err != nil {
		return err
	}
	if state == "new" {
		s.stage(provisioning.BootstrapStageBootChecking)
		for i, command := range s.attempt.Spec.Boot.VerifyCommands {
			if err := s.verify(ctx, i+1, command); err != nil {
				return err
			}
		}
		s.stage(provisioning.BootstrapStageSwactorStarting)
		if state, err = s.await(ctx, "start", s.startVariables()); err != nil {
			return failed(fmt.Errorf("sshboot: cannot start the agent: %w", err))
		}
	}
	switch state {
	case "started":
		s.started = true
		s.stage(provisioning.BootstrapStageStdoutStreaming)
		s.stage(provisioning.BootstrapStageWaitingForSwactorJoin)
		return nil
	case "lost":
		return provisioning.LeaseLost(ErrLost)
	case "cancelled":
		return provisioning.Rejected(errors.New("sshboot: the session was cancelled"))
	}
	return provisioning.Ambiguous(fmt.Errorf("sshboot: the state of the agent is %q", state))
}

// verify waits until a verify command has passed.
func (s *session) verify(ctx context.Context, number int, command string) error {
	set := s.commandVariables(command)
	set["number"] = strconv.Itoa(number)
	said, err := s.await(ctx, "verify", set)
	first, output, _ := strings.Cut(said, "\n")
	status, garbled := strconv.Atoi(first)
	if err = cmp.Or(err, garbled); err != nil {
		return failed(fmt.Errorf("sshboot: verify command %d: %w", number, err))
	}
	if status != 0 {
		return provisioning.Rejected(fmt.Errorf("sshboot: verify command %d: %w", number, &remote.ExitError{Status: status, Stderr: strings.TrimSpace(output)}))
	}
	return nil
}

// await runs a script that may wait for minutes. Its ticks slow down to one a second.
func (s *session) await(ctx context.Context, name string, set variables) (string, error) {
	delay := 5 * time.Millisecond
	return s.conn.Script(ctx, s.script(name, set), func(line string) (string, bool) {
		if line != "tick" {
			return "", false
		}
		delay = min(2*delay, time.Second)
		sleep(ctx, delay)
		return "\n", true
	})
}

// sleep waits for a time, and reports whether ctx is still alive.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// failed returns Rejected if a script failed, and Ambiguous if its connection was cut or
// a signal ended it, as in a reboot.
func failed(err error) error {
	const hangUp, killed, terminated = 128 + 1, 128 + 9, 128 + 15
	if exit, exited := errors.AsType[*remote.ExitError](err); exited && !slices.Contains([]int{hangUp, killed, terminated}, exit.Status) {
		return provisioning.Rejected(err)
	}
	return provisioning.Ambiguous(err)
}

// final reports whether another connection would meet the same error.
func final(err error) bool {
	return errors.Is(err, provisioning.ErrRejected) || errors.Is(err, provisioning.ErrLeaseLost)
}
