package main

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning/examples/sshfleet/internal/backend"
	"github.com/swactor/provisioning/examples/sshfleet/internal/cli"
	"github.com/swactor/provisioning/examples/sshfleet/internal/inventory"
)

// claims lists the claims on all hosts.
func claims(c *cli.Command, args []string) error {
	hostFile := hostsFlag(c)
	if _, err := c.Parse(args, 0); err != nil {
		return err
	}
	all, err := inventory.Read(*hostFile)
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(h *inventory.Host) bool { return h.Gone })
	record, err := backend.ReadRecord(recordPath(c))
	if err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	found, errs := make([]backend.Claim, len(all)), make([]error, len(all))
	var asking sync.WaitGroup
	for i, h := range all {
		asking.Go(func() { found[i], errs[i] = backend.Look(ctx, h) })
	}
	asking.Wait()
	for i, h := range all {
		claim, owner := found[i], found[i].Owner
		switch {
		case errs[i] != nil:
			c.Printf("%-16s unknown", h.Name)
			continue
		case owner.Run == "":
			c.Printf("%-16s none", h.Name)
			continue
		}
		end := "this fleet"
		if record.Place(claim.Token) == "" {
			end = fmt.Sprintf("run %s; to end it: %s %s %s", owner.Run, commandLine(c, "release", *hostFile), h.Name, claim.Token)
		}
		c.Printf("%-16s %-7s %s, attempt %d, since %s, %s", h.Name, claim.State, owner.Node, owner.Attempt, owner.Since.Local().Format(time.DateTime), end)
	}
	return errors.Join(errs...)
}

// release ends a claim by hand. The user must know that it is no longer needed.
func release(c *cli.Command, args []string) error {
	hostFile := hostsFlag(c)
	rest, err := c.Parse(args, 2)
	if err != nil {
		return err
	}
	name, token := rest[0], rest[1]
	all, err := inventory.Read(*hostFile)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(h *inventory.Host) bool { return h.Name == name })
	if i < 0 {
		return fmt.Errorf("sshfleet: there is no host %q in %s", name, *hostFile)
	}
	record, err := backend.ReadRecord(recordPath(c))
	if err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	claim, err := backend.Look(ctx, all[i])
	if err != nil {
		return err
	}
	if claim.Token == token && record.Place(token) != "" {
		return fmt.Errorf("sshfleet: the claim %s belongs to this fleet", token)
	}
	if err := backend.End(ctx, all[i], token, true); err != nil {
		return err
	}
	c.Printf("released: host %s no longer has the claim %s", name, token)
	return nil
}
