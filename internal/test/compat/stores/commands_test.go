// This file plays the commands on new machines of package members.

package stores

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members/memberstest"
)

// commands is the software of a world with members.
type commands struct {
	*memberstest.Provider
	cloud *cloud

	mu     sync.Mutex
	starts []*memberstest.Process // of commands, but not of hooks
	broken string                 // a command whose checks have begun to fail
}

func installMembers(w *world) {
	c := &commands{cloud: w.cloud}
	hardware := fakebackend.New(fakebackend.Config{DistinctAddresses: true})
	c.Provider = memberstest.New(memberstest.Config{Cloud: hardware, Home: home, Exec: c.exec})
	c.Connect(w.network)
	w.t.Cleanup(c.Close)
	w.software = c
	w.cloud.boot = func(req p.CreateLeaseRequest, m *machine) {
		created, err := c.CreateLease(context.Background(), req)
		if err != nil {
			w.t.Error(err)
			return
		}
		m.Lease = created.Lease
		m.Endpoint = *created.Endpoint
		m.Authorization = "Bearer " + home.Credential(req.Key)
		m.halt = func() { hardware.Remove(fakebackend.InRun(req.Key.Run, req.Key.Node)) }
	}
}

func (w *world) commands() *commands { return w.software.(*commands) }

func (c *commands) exec(ctx context.Context, process *memberstest.Process) int {
	switch process.Args[0] {
	case healthCheck:
		return c.checkHealth(process.Key)
	case succeeds:
		return 0
	case fails:
		return 1
	case complains:
		fmt.Fprintln(process, complaint)
		return 1
	}
	c.mu.Lock()
	c.starts = append(c.starts, process)
	c.mu.Unlock()
	switch process.Args[0] {
	case succeedsOnce:
		return min(len(c.startsOf(succeedsOnce))-1, 1)
	case secondIsDone:
		if process.Key.Node == "w-1" {
			return 0
		}
	case secondFailsOnce:
		if process.Key.Node == "w-1" && len(c.startsOf(secondFailsOnce)) <= 3 {
			time.Sleep(time.Minute)
			return 7
		}
	case killsMachine:
		time.Sleep(8 * time.Second)
		c.cloud.vanish(process.Key.Node)
	case needsDatabase:
		return c.runWhileDatabaseIsUp(ctx)
	case secondWrites:
		if process.Key.Node == "w-1" {
			return writeOutput(process)
		}
		if !c.cloud.suffers(nodesWork) {
			return 0
		}
	case stopsSlowly:
		defer time.Sleep(time.Hour)
	}
	<-ctx.Done()
	return 143
}

// checkHealth returns the exit status of a check on a machine.
func (c *commands) checkHealth(key p.ExternalKey) int {
	if key.Node == "w-1" && c.cloud.suffers(secondIsSick) {
		return 1
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	starts := slices.DeleteFunc(slices.Clone(c.starts), func(process *memberstest.Process) bool {
		return process.Key != key
	})
	if len(starts) == 0 {
		return 1
	}
	command := starts[len(starts)-1].Args[0]
	if command == failsChecks || command == c.broken || command == failsWhenRestarted && len(starts) > 1 {
		return 1
	}
	return 0
}

func (c *commands) breakChecksOf(command string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.broken = command
}

// startsOf returns each start of a command in this world. The starts before a snapshot are not among them.
func (c *commands) startsOf(command string) []*memberstest.Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.starts), func(process *memberstest.Process) bool { return process.Args[0] != command })
}

func (w *world) startsOf(command string) []*memberstest.Process {
	return w.commands().startsOf(command)
}

func (w *world) awaitStart(command string) {
	w.t.Helper()
	w.await(2*time.Hour, command+" starts", func() bool { return len(w.startsOf(command)) > 0 })
}
