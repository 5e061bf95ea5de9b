package pool

import (
	"maps"
	"slices"

	"github.com/swactor/provisioning"
)

// The tests that need a world are in package pool_test, because the world imports this package.

const MaxJobsPerMachine = maxJobsPerMachine

// Machines returns the machines that a serving pool remembers.
func (p *Pool) Machines() []provisioning.ExternalKey {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.term.machines))
}

// Slots returns the slots that the sizing of a serving pool remembers.
func (p *Pool) Slots() []int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.term.group.Slots()
}
