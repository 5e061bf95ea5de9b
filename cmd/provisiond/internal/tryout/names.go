// This file keeps a tryout away from the queue, and from the Slurm nodes of the real run.

package tryout

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/swactor/provisioning/agents"
)

// OneWarmMachine makes a scaler rent one machine, whatever the queue needs.
func OneWarmMachine(c *agents.Config) {
	c.Max, c.Warm, c.Reserve, c.ZeroAfter = 1, 1, 0, 0
	c.MaxExits = -1 // the first exit is the result of the tryout
	if namer, is := c.System.(agents.Namer); is {
		c.System = &oneName{Namer: namer}
	}
}

// oneName shows a scaler a single spare name of a job system. To the job system, it says that all other names
// are lent to machines that work, so that Settle leaves them alone.
type oneName struct {
	agents.Namer

	mu     sync.Mutex
	name   string // empty until a survey has had a spare one
	others []string
}

func (*oneName) Names() int { return 1 }

func (o *oneName) Survey(ctx context.Context) (agents.Survey, error) {
	all, err := o.Namer.Survey(ctx)
	if err != nil {
		return agents.Survey{}, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.others = slices.Concat(slices.Collect(maps.Keys(all.Agents)), all.Wanted)
	if o.name == "" && len(all.Spare) == 0 {
		return agents.Survey{}, errors.New("no node is free for this check; \"sinfo -R\" says why")
	} else if o.name == "" {
		o.name = all.Spare[len(all.Spare)-1] // jobs take the first ones
	}
	only := func(names []string) []string {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name != o.name })
	}
	return agents.Survey{Agents: map[string]agents.State{o.name: all.Agents[o.name]}, Wanted: only(all.Wanted), Spare: only(all.Spare)}, nil
}

func (o *oneName) Settle(ctx context.Context, supply agents.Supply) error {
	holders := make(map[string]agents.Fate)
	o.mu.Lock()
	for _, name := range o.others {
		holders[name] = agents.Alive
	}
	for name := range supply.Holders { // an earlier tryout may have had another one
		o.name = name
	}
	o.mu.Unlock()
	maps.Copy(holders, supply.Holders)
	return o.Namer.Settle(ctx, agents.Supply{Holders: holders})
}
