package recipes

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// cluster is a controller in virtual time. It starts at 12:00, and an agent joins after
// two minutes.
type cluster struct {
	*provisioning.Controller
	provider *fakebackend.Backend
	print    []provisioning.EventKind
}

func newCluster(config fakebackend.Config, groups ...provisioning.NodeGroupSpec) *cluster {
	config.Start, config.JoinAfter = clock("12:00"), 2*time.Minute
	c := &cluster{provider: fakebackend.New(config)}
	work := c.provider.NewWork()
	var err error
	c.Controller, err = provisioning.NewController(provisioning.ControllerConfig{
		Shape:   provisioning.ClusterShape{RunID: "recipe", Groups: groups},
		Backend: fakebackend.Drainer{Backend: c.provider}, Clock: work.Clock(nil), Go: work.Go,
		OnEvent: func(e provisioning.Event) {
			if slices.Contains(c.print, e.Kind) {
				c.say(e)
			}
		},
	})
	check(err)
	return c
}

func group(id provisioning.NodeGroupID, count int, image string) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{GroupID: id, Count: count, Shape: provisioning.NodeShape{Image: image}}
}

// clock returns a time of the first day. "28:00" is 4:00 on the second.
func clock(text string) time.Time {
	var hours, minutes int
	_, err := fmt.Sscanf(text, "%d:%d", &hours, &minutes)
	check(err)
	return time.Date(2026, 1, 1, hours, minutes, 0, 0, time.UTC)
}

func (c *cluster) now() time.Time            { return c.provider.Now() }
func (c *cluster) at(time string, do func()) { c.provider.At(clock(time), do) }
func (c *cluster) say(what ...any) {
	fmt.Println(append([]any{c.now().Format(time.TimeOnly)}, what...)...)
}
func (c *cluster) change(f func(*provisioning.ClusterShape)) {
	check(c.Update(context.Background(), f))
}

func (c *cluster) every(d time.Duration, do func()) {
	c.provider.At(c.now().Add(d), func() {
		do()
		c.every(d, do)
	})
}

func (c *cluster) group(id provisioning.NodeGroupID) provisioning.GroupStatus {
	for _, g := range c.Status().Groups {
		if g.Group == id {
			return g
		}
	}
	return provisioning.GroupStatus{Group: id}
}

// runUntil runs the controller and prints the events of these kinds.
func (c *cluster) runUntil(time string, print ...provisioning.EventKind) {
	c.print = print
	ctx, stop := context.WithCancel(context.Background())
	c.at(time, stop)
	check(c.Run(ctx))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
