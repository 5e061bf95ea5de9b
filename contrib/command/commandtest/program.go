// This file runs the check of a program, and gives back what it has rented.

package commandtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/swactor/provisioning"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/command/internal/program"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Program is a program for [CheckProgram].
type Program struct {
	Config commandprovisioning.Config
	// Group describes a small machine. Its ID is a part of each label, so use the longest
	// that you need. Its count is not used.
	Group provisioning.NodeGroupSpec
	// Tool is the command with which the program calls the cloud, such as "hcloud" or "curl".
	// The check puts a failing one first on the PATH, to see what the program does in an
	// outage. If Tool is empty, it leaves that out.
	Tool string
	// Patience is the longest time until a new machine has an address, or a destroyed one has
	// left the list. Default 10 min.
	Patience time.Duration
}

// CheckProgram checks a program against the rules in the README of the provider. Each failure
// says what the program did and what to change. With -v you see it at once, and also what the
// check waits for.
//
// It rents up to three machines, which costs money, and connects to none. It gives them back
// at its end and after Ctrl-C, so run it with -timeout 0. It sees only what the program prints:
// look at the console of your cloud afterwards.
func CheckProgram(t *testing.T, p Program) {
	t.Helper()
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the process
	if err := checkProgram(ctx, p, t.TempDir(), t.Logf); err != nil {
		t.Error("\n" + err.Error())
	}
}

// check is one run of CheckProgram.
type check struct {
	Program
	provider *commandprovisioning.Provider
	program  program.Program
	run      provisioning.RunID
	logf     func(format string, args ...any)
	rentals  []*rental

	interrupted func() error // not nil after Ctrl-C
}

// rental is an attempt that may have a machine.
type rental struct {
	key       provisioning.ExternalKey
	lease     provisioning.ProviderLeaseID // empty if the create has failed
	id        program.ID
	createdAt time.Time // zero once the list has shown the machine
	gone      bool
}

// finding returns the error for a broken rule. It also logs it at once, because the cleanup that
// follows can take minutes. A call that Ctrl-C has cut off has broken no rule.
func (c *check) finding(instead, format string, args ...any) error {
	err := fmt.Errorf(format+"\n    instead: %s", append(args, instead)...)
	if c.interrupted() == nil {
		c.logf("Found: %v", err)
	}
	return err
}

func checkProgram(ctx context.Context, p Program, dir string, logf func(string, ...any)) error {
	provider, err := commandprovisioning.New(p.Config)
	if err != nil {
		return err
	}
	if faults := provider.ValidateGroup(p.Group); len(faults) > 0 {
		return fmt.Errorf("commandtest: the group is not valid: %v", faults)
	}
	if strings.Contains(p.Tool, "/") {
		return fmt.Errorf("commandtest: the tool %q must be a name without a directory", p.Tool)
	}
	p.Patience = cmp.Or(p.Patience, 10*time.Minute)
	p.Config.Settle = cmp.Or(p.Config.Settle, commandprovisioning.DefaultSettle)
	c := &check{Program: p, provider: provider, run: provisioning.NewRunID(), logf: logf, interrupted: ctx.Err,
		program: program.Program{Command: p.Config.Command, Env: p.Config.Env, MaxOutput: p.Config.MaxOutput}}
	if _, err := c.list(ctx); err != nil { // the cleanup will need a list
		return errors.Join(err, errors.New("nothing was rented"))
	}
	if p.Tool == "" {
		logf("No tool is named, so the check does not see what the program does if the tool fails.")
	} else {
		err = c.checkOutage(ctx, dir)
	}
	if err == nil {
		err = c.checkMachines(ctx)
	}
	if err != nil && ctx.Err() != nil { // a call that was cut off has broken no rule
		err = fmt.Errorf("commandtest: the check was interrupted: %w", ctx.Err())
	}
	return errors.Join(err, c.cleanUp())
}

// newRental returns an attempt that the cleanup will look for.
func (c *check) newRental() *rental {
	n := len(c.rentals) + 1
	r := &rental{key: provisioning.ExternalKey{
		Run: c.run, Node: provisioning.NewLogicalNodeID(cmp.Or(c.Group.GroupID, "check"), n), Attempt: provisioning.NodeAttemptID(n),
	}}
	c.rentals = append(c.rentals, r)
	return r
}

// call makes a call with the driver's deadline, and repeats it while it is throttled.
func call(ctx context.Context, do func(context.Context) error) error {
	return sshboot.RetryPage(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, provisioning.DefaultOperationTimeout)
		defer cancel()
		return do(ctx)
	})
}

// await repeats look until it returns true or an error. It returns false after the timeout. If it
// has to wait, it says for what, and repeats that once a minute.
func (c *check) await(ctx context.Context, timeout time.Duration, what string, look func() (bool, error)) (bool, error) {
	end := time.Now().Add(timeout)
	var saidAt time.Time
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, 5*time.Second) {
		last := !time.Now().Before(end)
		if done, err := look(); done || err != nil || last {
			return done, err
		}
		if time.Since(saidAt) >= time.Minute {
			saidAt = time.Now()
			c.logf("Waiting up to %v %s.", max(time.Until(end).Round(time.Second), time.Second), what)
		}
		select {
		case <-time.After(min(pause, time.Until(end))):
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}

// maxRefusals is how often the cleanup repeats a destroy that fails outright.
const maxRefusals = 3

// cleanUp destroys the machines as the driver would, also after Ctrl-C.
func (c *check) cleanUp() error {
	ctx := context.Background()
	var left []error
	for _, r := range c.rentals {
		if r.gone {
			continue
		}
		c.logf("Making sure that no machine has the label %s. This can take the settle time, %v.", r.key.Label(), c.Config.Settle)
		var failure error
		refusals := 0
		gone, err := c.await(ctx, c.Config.Settle+c.Patience, "until the machine is surely gone", func() (bool, error) {
			failure = call(ctx, func(ctx context.Context) error {
				return c.provider.DestroyLease(ctx, provisioning.DestroyLeaseRequest{ // a program may have sent two creates
					Key: r.key, Lease: r.lease, CreatesSent: 2, LastCreateAt: r.createdAt, Now: time.Now()})
			})
			if provisioning.DestroyLease.Classify(failure) == provisioning.ClassRejected {
				if refusals++; refusals == maxRefusals {
					return false, failure
				}
			}
			return failure == nil, nil
		})
		if !gone {
			left = append(left, fmt.Errorf("the machine %s may still be billed: %w", r.key.Name(63), cmp.Or(err, failure)))
		}
	}
	return errors.Join(left...)
}
