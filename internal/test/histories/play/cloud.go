// This file simulates the machines at the providers, and what can be wrong there.

package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// trouble is what is wrong with a zone or a provider.
type trouble string

// These affect the new machines of a zone.
const (
	soldOut        trouble = "sold out"
	quotaReached   trouble = "quota reached"
	createsRefused trouble = "creates are refused"
	createsUnknown trouble = "creates end without a result"
	bornDead       trouble = "new machines are dead"
	noAddresses    trouble = "no addresses"
	bootsFail      trouble = "boots fail"
	bootsHang      trouble = "boots hang"
	machinesDie    trouble = "machines die young"
)

// These affect the calls to a provider.
const (
	throttles     trouble = "throttles"
	unreachable   trouble = "unreachable"
	callsHang     trouble = "calls hang"
	cleanupsFail  trouble = "cancels, drains and destroys fail"
	listsFail     trouble = "lists fail"
	listsAreEmpty trouble = "lists are empty"
)

type cloud struct {
	h         *history
	machines  []*machine // that exist, in the order of their creation
	lastLease int
	// lastAttempt is the highest attempt that has asked for a machine.
	lastAttempt provisioning.NodeAttemptID

	zoneTrouble     map[string]trouble
	providerTrouble map[provisioning.ProviderKind]trouble
	failsOneIn      int // calls, even without any trouble; 0 means none
	slowest         time.Duration
	reusesLeases    bool // a new machine gets the lowest lease ID that is free
}

type machine struct {
	provisioning.Machine
	image, zone string
	addressAt   time.Time
	listedAt    time.Time
	busyUntil   time.Time // with a job, which a drain waits for
	isSick      bool      // its checks fail
	boots       int       // a new boot changes the address
	sink        provisioning.BootstrapSink
}

func newCloud(h *history) *cloud {
	return &cloud{
		h:               h,
		zoneTrouble:     make(map[string]trouble),
		providerTrouble: make(map[provisioning.ProviderKind]trouble),
		failsOneIn:      pick(h.dice, 0, 0, 50, 12),
		slowest:         pick(h.dice, time.Second, 5*time.Second, 25*time.Second),
		reusesLeases:    h.oneIn(8),
	}
}

// create adds a machine, even if one with that key exists.
func (c *cloud) create(key provisioning.ExternalKey, provider provisioning.ProviderKind, shape provisioning.NodeShape) *machine {
	h := c.h
	m := &machine{
		Machine:   provisioning.Machine{Provider: provider, Region: shape.Region, Lease: c.newLease(), Key: key},
		image:     shape.Image,
		zone:      shape.Zone,
		addressAt: h.now.Add(pick(h.dice, 0, 0, 5*time.Second, 30*time.Second)),
		listedAt:  h.now.Add(pick(h.dice, 0, 0, time.Minute)),
	}
	if h.oneIn(2) {
		m.CreatedAt = h.now
	}
	switch c.zoneTrouble[m.zone] {
	case noAddresses:
		m.addressAt = h.now.Add(time.Hour)
	case bornDead:
		m.Dead = true
	}
	c.machines = append(c.machines, m)
	return m
}

func (c *cloud) newLease() provisioning.ProviderLeaseID {
	if c.reusesLeases {
		c.lastLease = 0
	}
	for {
		c.lastLease++
		lease := provisioning.ProviderLeaseID(fmt.Sprint("m", c.lastLease))
		if c.find(provisioning.ExternalKey{}, lease) == nil {
			return lease
		}
	}
}

// find returns the machine with the lease, or the first one with the key if the lease is empty. It may return nil.
func (c *cloud) find(key provisioning.ExternalKey, lease provisioning.ProviderLeaseID) *machine {
	for _, m := range c.machines {
		if m.Lease == lease || lease == "" && m.Key == key {
			return m
		}
	}
	return nil
}

func (c *cloud) remove(m *machine) {
	c.machines = slices.DeleteFunc(c.machines, func(other *machine) bool { return other == m })
}

// endpoint returns nil while the machine has no address.
func (c *cloud) endpoint(m *machine) *provisioning.SSHEndpoint {
	if c.h.now.Before(m.addressAt) {
		return nil
	}
	return &provisioning.SSHEndpoint{Host: fmt.Sprint(m.Lease, ".boot", m.boots), Port: 22}
}

// boot schedules the reports of a machine's agent. They may arrive before the call that started it has returned.
func (c *cloud) boot(m *machine, session provisioning.BootstrapSessionID) {
	h := c.h
	report := func(delay time.Duration, send func()) {
		h.after(delay, func() {
			if slices.Contains(c.machines, m) && !m.Dead {
				send()
			}
		})
	}
	took := h.between(0, time.Minute)
	switch h.IntN(16) {
	case 0:
		report(took/2, func() { m.sink.Progress(session, provisioning.BootstrapStageBootChecking, 3, 1) })
	case 1:
		report(took/2, func() { m.sink.Waiting(session, "pulling the image") })
	case 2: // reports that are out of order, or too many
		for line := range pick(h.dice, 1, 1, 2, 40) {
			stage := pick(h.dice, provisioning.BootstrapStageSSHReady, provisioning.BootstrapStageConverged, provisioning.BootstrapStageConverged,
				provisioning.BootstrapStageClosed, provisioning.BootstrapStageCancelled)
			report(pick(h.dice, 0, took, took+time.Second), func() { m.sink.Progress(session, stage, uint64(line), 0) })
		}
		report(took+time.Second, func() { m.sink.Joined(session, "impostor") })
	}
	zone := c.zoneTrouble[m.zone]
	switch {
	case zone == bootsHang:
		return
	case zone == bootsFail, m.image == imageFailsToBoot:
		report(took, pick(h.dice,
			func() { m.sink.Failed(session, "the agent did not start") },
			func() { m.sink.Progress(session, provisioning.BootstrapStageStartFailed, 9, 9) },
			func() { m.sink.Closed(session) },
		))
		return
	case zone == machinesDie, m.image == imageDiesYoung:
		report(took+h.between(time.Second, 3*time.Minute), func() { m.sink.Exited("1") })
	}
	report(took, func() { m.sink.Joined(session, provisioning.SwactorID("agent-"+m.Lease)) })
	report(took+h.between(0, 10*time.Second), func() { m.sink.Closed(session) })
}
