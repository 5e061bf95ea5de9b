// This file checks a program with real machines.

package commandtest

import (
	"context"
	"errors"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/command/internal/program"
)

// checkMachines rents two machines, destroys one, and rents a third, which gets the free ID
// if the cloud reuses IDs. It ends at the first broken rule, because each step needs the last.
func (c *check) checkMachines(ctx context.Context) error {
	c.logf("Renting up to three machines. Their labels begin with %s.", provisioning.RunToken(c.run))
	first, err := c.rent(ctx)
	if err != nil {
		return err
	}
	second, err := c.rent(ctx)
	if err != nil {
		return err
	}
	if machines, err := c.list(ctx); err != nil {
		return err
	} else if len(ofAttempt(machines, first.key)) == 0 || len(ofAttempt(machines, second.key)) == 0 {
		return c.finding("print all machines of the run, from all pages and regions", "list lacks a machine that it has printed before")
	}
	if err := c.checkAddress(ctx, first); err != nil {
		return err
	}
	if err := c.checkGet(ctx, first); err != nil {
		return err
	}
	if err := c.checkDestroy(ctx, first, second); err != nil {
		return err
	}
	if err := c.checkGet(ctx, first); err != nil {
		return err
	}
	_, err = c.rent(ctx)
	return err
}

func (c *check) list(ctx context.Context) (machines program.Machines, err error) {
	if err := call(ctx, func(ctx context.Context) error {
		machines, err = c.program.List(ctx, c.run)
		return err
	}); err != nil {
		return nil, c.finding(`exit with 0, and print one array such as [{"id": "4711", "label": "..."}], or []`, "list failed: %w", err)
	}
	return machines, nil
}

func ofAttempt(machines program.Machines, key provisioning.ExternalKey) (found []program.Machine) {
	for _, m := range machines {
		if m.Label.Text == key.Label() {
			found = append(found, m)
		}
	}
	return found
}

// rent creates a machine, and waits until the list shows it.
func (c *check) rent(ctx context.Context) (*rental, error) {
	r := c.newRental()
	c.logf("Running create for %s.", r.key.Name(63))
	req := provisioning.CreateLeaseRequest{Key: r.key, Spec: provisioning.LogicalNodeSpec{Node: r.key.Node, Shape: c.Group.Shape, Boot: c.Group.Boot}}
	err := call(ctx, func(ctx context.Context) error {
		result, err := c.provider.CreateLease(ctx, req)
		r.lease = result.Lease
		return err
	})
	if r.createdAt = time.Now(); err != nil {
		r.gone = provisioning.CreateLease.Classify(err) == provisioning.ClassRejected
		return nil, c.finding("rent one machine, print its ID to stdout, and send all other output to stderr", "create failed: %w", err)
	}
	r.id, _ = program.IDOf(r.lease) // the provider has made the lease
	c.logf("Rented %s, with the ID %s.", r.key.Name(63), r.id)
	for _, earlier := range c.rentals {
		if earlier != r && earlier.id == r.id {
			return nil, c.finding(`print an ID that never names another machine, such as "ID/$MACHINE_NAME", and compare the name in destroy`,
				"two machines got the ID %s, so a repeated destroy could hit the wrong one", r.id)
		}
	}

	var machines program.Machines
	if _, err := c.await(ctx, c.Config.Settle, "until list prints the label "+r.key.Label(), func() (_ bool, err error) {
		machines, err = c.list(ctx)
		return len(ofAttempt(machines, r.key)) > 0, err
	}); err != nil {
		return nil, err
	}
	m, listed := machines[r.id]
	switch labeled := ofAttempt(machines, r.key); {
	case len(labeled) > 1:
		return nil, c.finding("send one request, and do not retry it", "one create has made %d machines", len(labeled))
	case len(labeled) == 1 && labeled[0].ID != r.id:
		return nil, c.finding("print the same ID in both", "create printed the ID %s, but list prints %s", r.id, labeled[0].ID)
	case !listed:
		return nil, c.finding("print all machines of the run, also those that still start; if your cloud needs longer, raise the settle time",
			"list lacks the machine %s %v after its create", r.id, c.Config.Settle)
	case len(labeled) == 0:
		return nil, c.finding("store $MACHINE_LABEL in the request that rents the machine, and print it unchanged",
			"list prints the label %q for the machine %s, which was created with %q", m.Label.Text, r.id, r.key.Label())
	}
	r.createdAt = time.Time{}
	return r, c.checkAlive(m)
}

func (c *check) checkAlive(m program.Machine) error {
	if m.Dead {
		return c.finding(`set "dead" only for a machine that will never work again, not for one that still starts`,
			"list prints the new machine %s as dead, with the status %q", m.ID, m.Status)
	}
	return nil
}

// checkAddress waits for the address, which only sshboot needs.
func (c *check) checkAddress(ctx context.Context, r *rental) error {
	if c.Config.Secret == nil {
		return nil
	}
	found, err := c.await(ctx, c.Patience, "until list prints an address for "+string(r.id), func() (bool, error) {
		machines, err := c.list(ctx)
		return machines[r.id].Address != "", errors.Join(err, c.checkAlive(machines[r.id]))
	})
	if err == nil && !found {
		return c.finding(`print the host name or IP address as "address"`, "list prints no address for the machine %s after %v", r.id, c.Patience)
	}
	return err
}

func (c *check) checkGet(ctx context.Context, r *rental) error {
	if !c.Config.Get {
		return nil
	}
	const instead = "print the machine $MACHINE_ID as list does, in an array, and [] if the cloud says that there is none"
	var machines program.Machines
	right, err := c.await(ctx, c.Config.Settle, "until get agrees with list about "+string(r.id), func() (bool, error) {
		err := call(ctx, func(ctx context.Context) (err error) {
			machines, err = c.program.Get(ctx, c.run, r.id)
			return err
		})
		return r.gone && len(machines) == 0 || !r.gone && len(ofAttempt(machines, r.key)) == 1, err
	})
	switch {
	case err != nil:
		return c.finding(instead, "get failed: %w", err)
	case right:
		return nil
	case r.gone:
		return c.finding(instead, "get prints the machine %s, which was destroyed", r.id)
	}
	return c.finding(instead, "get does not print the machine %s with its label", r.id)
}

func (c *check) checkDestroy(ctx context.Context, r, other *rental) error {
	destroy := func(ctx context.Context) error { return c.program.Destroy(ctx, c.run, r.id) }
	if err := call(ctx, destroy); err != nil {
		return c.finding("delete the machine $MACHINE_ID, whatever its state is, and exit with 0", "destroy failed: %w", err)
	}
	var machines program.Machines
	hinted := false
	gone, err := c.await(ctx, c.Patience, "until list no longer prints "+string(r.id), func() (_ bool, err error) {
		if machines, err = c.list(ctx); machines[r.id].Dead && !hinted {
			hinted = true
			c.logf("After its destroy, list prints %s as dead, with the status %q. If the cloud has deleted it, leave it out of the list.", r.id, machines[r.id].Status)
		}
		return len(ofAttempt(machines, r.key)) == 0, err
	})
	switch {
	case err != nil:
		return err
	case !gone:
		return c.finding("delete the machine in destroy, do not only stop it, and leave deleted machines out of the list",
			"list prints the machine %s %v after its destroy", r.id, c.Patience)
	case len(ofAttempt(machines, other.key)) == 0:
		return c.finding("delete only the machine $MACHINE_ID", "the destroy of %s has also removed %s", r.id, other.id)
	}
	r.gone = true
	c.logf("Destroyed %s.", r.key.Name(63))

	// Some clouds accept a destroy for a while after the machine has left their list.
	var failure error
	failed, err := c.await(ctx, c.Config.Settle, "until destroy fails for "+string(r.id)+", which is gone", func() (bool, error) {
		failure = call(ctx, destroy)
		return failure != nil, nil
	})
	switch {
	case err != nil:
		return err
	case !failed:
		return c.finding("exit with 1 if there is no such machine: a cloud may not know a new machine yet, and after 0 nobody waits for it",
			"destroy succeeds for a machine that is gone")
	case !program.MayBeAbsent(failure):
		return c.finding("exit with 1 if there is no such machine", "the destroy of a machine that is gone would be repeated forever: %w", failure)
	}
	return nil
}
