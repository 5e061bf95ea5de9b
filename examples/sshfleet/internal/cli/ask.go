package cli

import (
	"errors"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/examples/sshfleet/internal/driving"
	"github.com/swactor/provisioning/examples/sshfleet/internal/shapefile"
)

// Status implements the command status.
func Status(c *Command, args []string) error {
	if _, err := c.Parse(args, 0); err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	f, err := driving.Look(ctx, c.Dir)
	if err != nil {
		return err
	}
	s, state := f.Status, "converging"
	switch {
	case s.TearingDown:
		state = "tearing down"
	case s.Paused:
		state = "paused"
	case s.Converged:
		state = "converged"
	}
	c.Printf("%s, generation %d: %s, %d of %d ready, %d with a machine", s.RunID, s.Generation, state, s.Ready, s.Desired, s.Billed)
	if f.FileProblem != "" {
		c.Printf("The shape file is refused, the previous shape stays in effect:\n%s", f.FileProblem)
	}
	for _, slot := range f.Slots {
		c.Printf("%s", slot.Text)
	}
	return nil
}

// Explain implements the command explain.
func Explain(c *Command, args []string) error {
	rest, err := c.Parse(args, 1)
	if err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	slot, err := driving.LookAt(ctx, c.Dir, rest[0])
	if err != nil {
		return err
	}
	c.Printf("%s", slot.Text)
	c.Printf("  attempt %d, image %q", slot.Attempt, slot.Image)
	if slot.Lease != "" {
		c.Printf("  lease %s", slot.Lease)
	}
	if slot.Endpoint != nil {
		c.Printf("  endpoint %v", slot.Endpoint)
	}
	if slot.Agent != "" {
		c.Printf("  agent %s", slot.Agent)
	}
	return nil
}

// Resume implements the command resume.
func Resume(c *Command, args []string) error {
	if _, err := c.Parse(args, 0); err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	return driving.Resume(ctx, c.Dir)
}

// Plan implements the command plan. Without a controller it plans for a new fleet.
func Plan(c *Command, args []string) error {
	shape := c.Flags.String("shape", "fleet.yaml", "the shape `FILE`")
	if _, err := c.Parse(args, 0); err != nil {
		return err
	}
	groups, err := shapefile.Read(*shape)
	if err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	plan, err := driving.PlanUpdate(ctx, c.Dir, groups)
	if errors.Is(err, driving.ErrNoController) {
		c.Printf("No controller is running. This is the plan for a new fleet.")
		plan, err = planNew(groups)
	}
	if err != nil {
		return err
	}
	c.Printf("%v", plan)
	for _, changes := range []struct {
		what  string
		slots []provisioning.SlotChange
	}{{"insert", plan.Inserts}, {"replace", plan.Replaces}, {"delete", plan.Deletes}} {
		for _, slot := range changes.slots {
			c.Printf("%-8s %s", changes.what, slot.Node)
		}
	}
	return nil
}

func planNew(groups []provisioning.NodeGroupSpec) (provisioning.UpdatePlan, error) {
	shape := provisioning.ClusterShape{RunID: "plan", Generation: 1}
	driver, err := provisioning.NewClusterDriver(shape, provisioning.Config{})
	if err != nil {
		return provisioning.UpdatePlan{}, err
	}
	shape.Generation, shape.Groups = 2, groups
	plan, err := driver.PlanUpdate(shape, time.Now())
	plan.Generation = 1 // the first one of a new fleet has these groups
	return plan, err
}
