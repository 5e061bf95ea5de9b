// This file checks a provider against the user's own account.

package providertest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Account is an account at a provider, for [CheckAccount].
type Account struct {
	Provider sshboot.Provider
	// Secret is that of the provider. If it is nil, the machines are simulated and nothing
	// connects to them: use that with a test server.
	Secret sshboot.Secret
	// Group describes a small machine. Its count and its start command are not used.
	Group provisioning.NodeGroupSpec
	// Settle is the settle time of the provider.
	Settle time.Duration
	// Boot is the longest time until SSH answers on a new machine. Default 10 min.
	Boot time.Duration
}

const (
	maxRented      = 3
	cleanupTimeout = 15 * time.Minute // on top of the settle time
)

// CheckAccount rents machines, which costs money: call it only if a flag asks for it. It
// says what it will rent, and waits 10 s for Ctrl-C. Then it starts an agent on two
// machines, repeats a create, and replaces one machine. It never rents more than three.
//
// After that, after the first refusal, and after Ctrl-C, it gives all machines back. It
// passes only if the provider then neither lists nor finds any of them.
func CheckAccount(t *testing.T, account Account) {
	t.Helper()
	if account.Secret == nil {
		require.NoError(t, checkAccount(t.Context(), t, account))
		return
	}
	_, limited := t.Deadline()
	require.True(t, testing.Verbose() && !limited, "pass -v to see what is rented, and -timeout 0 so that nothing cuts off the cleanup")
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the process
	require.NoError(t, checkAccount(ctx, t, account))
}

func checkAccount(ctx context.Context, t *testing.T, account Account) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	c := &accountCheck{Account: account, t: t, run: provisioning.NewRunID(), fail: fail, rented: make(map[provisioning.ExternalKey]rental)}
	c.Boot = cmp.Or(c.Boot, 10*time.Minute)
	c.Group.Count, c.Group.Boot.StartSwactorCommand = maxRented-1, `sh -c 'echo "joined $SWACTOR_NODE"; exec sleep 86400'`
	shape, err := json.Marshal(c.Group.Shape)
	if err != nil {
		return err
	}
	t.Logf("This check rents at most %d machines of the shape %s. Their labels contain %s.", maxRented, shape, provisioning.RunToken(c.run))
	if c.Secret == nil {
		c.wholeBackend = simulate(t, c.Provider, 0)
	} else {
		backend, err := sshboot.New(c.Provider, sshboot.Config{Secret: c.Secret})
		if err != nil {
			return err
		}
		defer backend.Close()
		c.wholeBackend = backend
		t.Log("Press Ctrl-C within 10 s to rent nothing.")
		if err := sleep(ctx, 10*time.Second); err != nil {
			return err
		}
	}
	if _, err := c.list(ctx); err != nil { // the cleanup will need a list
		return fmt.Errorf("nothing was rented: %w", err)
	}
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Store:   provisioning.NoStore, // the check cleans up by the list of its run
		Backend: c, OnEvent: c.onEvent, Retry: provisioning.RetryPolicy{EndpointTimeout: c.Boot, DrainTimeout: time.Minute},
		Shape: provisioning.ClusterShape{RunID: c.run, Groups: []provisioning.NodeGroupSpec{c.Group}},
	})
	if err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- controller.Run(ctx) }()
	err = c.exercise(ctx, controller)
	fail(nil)
	return errors.Join(err, <-ended, c.cleanUp(controller))
}

type wholeBackend interface {
	provisioning.EffectBackend
	provisioning.Lister
	provisioning.Drainer
	provisioning.GroupValidator
}

// accountCheck is one run of CheckAccount, and the backend that limits what it rents.
type accountCheck struct {
	Account
	wholeBackend
	t    *testing.T
	run  provisioning.RunID
	fail context.CancelCauseFunc

	mu     sync.Mutex
	rented map[provisioning.ExternalKey]rental // the attempts that may have had a machine
}

type rental struct {
	create provisioning.CreateLeaseRequest
	lease  provisioning.ProviderLeaseID // empty if no create has succeeded
}

var errTooMany = errors.New("providertest: a machine has failed, and the check rents no more than three")

func (c *accountCheck) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	c.mu.Lock()
	_, known := c.rented[req.Key]
	full := !known && len(c.rented) == maxRented
	if !known && !full {
		c.rented[req.Key] = rental{create: req}
	}
	c.mu.Unlock()
	if full {
		return provisioning.CreateLeaseResult{}, provisioning.Rejected(errTooMany)
	}
	result, err := c.wholeBackend.CreateLease(ctx, req)
	if err == nil {
		c.mu.Lock()
		c.rented[req.Key] = rental{req, result.Lease}
		c.mu.Unlock()
	}
	return result, err
}

func (c *accountCheck) rentals() []rental {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.rented))
}

// onEvent logs the progress, and ends the check when a create is refused or an attempt fails.
func (c *accountCheck) onEvent(e provisioning.Event) {
	switch {
	case e.Kind == provisioning.EventReady, e.Kind == provisioning.EventDestroyed:
		c.t.Log(e)
	case e.Kind == provisioning.EventAttemptFailed && !strings.Contains(e.Reason, replaceReason):
		c.fail(errors.New(e.String()))
	case e.Kind == provisioning.EventObserved && e.Class != provisioning.ClassNone && !e.Observation.Completion.Throttled:
		c.t.Log(e)
		if e.Operation == provisioning.CreateLease && e.Class != provisioning.ClassAmbiguous {
			c.fail(errors.New(e.Observation.Completion.Message))
		}
	}
}

const replaceReason = "the check replaces one machine"

func (c *accountCheck) exercise(ctx context.Context, controller *provisioning.Controller) error {
	ctx, cancel := context.WithTimeout(ctx, 3*(c.Boot+c.Settle))
	defer cancel()
	if err := controller.WaitConverged(ctx, 0); err != nil {
		return err
	}
	// An empty list proves something only if it has shown the machines before.
	if err := c.awaitList(ctx, c.Group.Count); err != nil {
		return err
	}
	first := c.rentals()[0]
	var again provisioning.CreateLeaseResult
	if err := sshboot.RetryPage(ctx, func() (err error) {
		again, err = c.Provider.CreateLease(ctx, Again(first.create, c.Settle))
		return err
	}); err != nil {
		return fmt.Errorf("a repeated create: %w", err)
	}
	if again.Lease != first.lease {
		return fmt.Errorf("a repeated create returned machine %s instead of %s", again.Lease, first.lease)
	}
	if _, err := controller.Replace(first.create.Key.Node, replaceReason); err != nil {
		return err
	}
	return controller.WaitConverged(ctx, 0)
}

func (c *accountCheck) list(ctx context.Context) (machines []provisioning.Machine, err error) {
	for machine, err := range c.ListMachines(ctx, c.run) {
		if err != nil {
			return nil, err
		}
		machines = append(machines, machine)
	}
	return machines, nil
}

// awaitList waits up to the settle time for a list with count machines.
func (c *accountCheck) awaitList(ctx context.Context, count int) error {
	for settledAt := time.Now().Add(c.Settle); ; {
		settled := !time.Now().Before(settledAt)
		machines, err := c.list(ctx)
		switch {
		case err != nil || len(machines) == count:
			return err
		case settled:
			return fmt.Errorf("the list should have %d machines, but has %v", count, machines)
		}
		if err := sleep(ctx, c.Settle/10); err != nil {
			return err
		}
	}
}

// cleanUp gives all machines back and proves that none is left.
func (c *accountCheck) cleanUp(controller *provisioning.Controller) error {
	c.t.Logf("Giving all machines back, and waiting %v for late ones.", c.Settle)
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout+2*c.Settle)
	defer cancel()
	teardownErr := controller.Teardown(ctx)
	_, closeErr := controller.Close(ctx)
	err := errors.Join(teardownErr, closeErr, sleep(ctx, c.Settle), c.awaitList(ctx, 0))
	for _, r := range c.rentals() {
		if r.lease == "" {
			continue
		}
		_, answer := c.Provider.LookupEndpoint(ctx, provisioning.LookupEndpointRequest{Key: r.create.Key, Spec: r.create.Spec, Lease: r.lease})
		if !errors.Is(answer, provisioning.ErrLeaseLost) {
			err = errors.Join(err, fmt.Errorf("a look-up does not show that machine %s is gone", r.lease), answer)
		}
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout) // the teardown may have used up its time
		defer cancel()
		err = errors.Join(err, provisioning.Reclaim(ctx, c, c.run))
		return fmt.Errorf("machines whose labels contain %s may still be billed: %w", provisioning.RunToken(c.run), err)
	}
	c.t.Log("No machine is left.")
	return nil
}
