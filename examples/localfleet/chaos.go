package main

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/swactor/provisioning/examples/localfleet/cli"
	"github.com/swactor/provisioning/examples/localfleet/driving"
	"github.com/swactor/provisioning/examples/localfleet/internal/backend"
)

// chaos implements the command chaos. It kills random machines, and random agents
// on their machines.
func chaos(c *cli.Command, args []string) (err error) {
	lasting := c.Flags.Duration("for", time.Minute, "duration")
	every := c.Flags.Duration("every", time.Second, "average time between two faults")
	seed := c.Flags.Uint64("seed", 0, "seed of the faults; 0 draws one")
	if _, err := c.Parse(args, 0); err != nil {
		return err
	}
	if *every <= 0 {
		fmt.Fprintln(c.Errs, "localfleet chaos: -every must be positive")
		return cli.ErrUsage
	}
	ctx, cancel := c.Context()
	defer cancel()
	if _, err := driving.Look(ctx, c.Dir); err != nil { // nobody would replace the machines
		return err
	}
	b, err := backend.Open(backend.Config{Dir: c.Dir})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	random := rand.New(rand.NewPCG(cmp.Or(*seed, rand.Uint64()), 0))
	for end := time.Now().Add(*lasting); ctx.Err() == nil && time.Now().Before(end); {
		machines, err := b.Machines()
		if err != nil {
			return err
		}
		machines = slices.DeleteFunc(machines, func(m backend.Machine) bool { return m.State != backend.Running })
		if len(machines) > 0 {
			m := machines[random.IntN(len(machines))]
			what, pid := "machine", -m.PID // with all its processes
			if agent, ok := m.Agent(); ok && random.IntN(2) == 0 {
				what, pid = "agent", agent
			}
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
				return err
			}
			c.Printf("killed the %s of %s", what, m.Key.Node)
		}
		// Wait between 0 and twice the average, so that faults can overlap.
		select {
		case <-time.After(min(time.Duration(random.Int64N(int64(2**every))), time.Until(end))):
		case <-ctx.Done():
		}
	}
	return nil
}
