// This file draws the configuration of the service.

package main

import (
	"time"

	"github.com/swactor/provisioning"
)

// setup is the configuration of the service, apart from its shape. The fields are exported for the transcript.
type setup struct {
	OwnLoop      bool // the service runs a ClusterDriver itself, without a Controller
	HasStore     bool
	HasJournal   bool
	Managed      bool // the groups may be reconfigured while the controller runs
	Guarded      bool
	HasDefaults  bool
	LogsEvents   bool
	UsualCount   int // the largest Count that a group is usually given
	Abilities    map[provisioning.ProviderKind]abilities
	SharedClient bool // one backend serves both providers, with the abilities of the first
	Roles        map[provisioning.NodeGroupID]role
	HoldsStrays  bool

	Retry              provisioning.RetryPolicy
	MaxInFlight        int
	FirstAttempt       provisioning.NodeAttemptID
	SettleTime         time.Duration
	MaxLossShare       float64
	Orphans            provisioning.OrphanPolicy
	Overlap            time.Duration
	InventoryInterval  time.Duration
	CheckInterval      time.Duration
	StoreProbeInterval time.Duration
}

// role says how the service treats one group. Most fields stand for the list of that name in a ControllerConfig.
type role struct {
	HasTenant     bool `json:",omitzero"`
	HasKeeper     bool `json:",omitzero"`
	Sized         bool `json:",omitzero"`
	Stateful      bool `json:",omitzero"`
	AskDuringBoot bool `json:",omitzero"`
	KeepOutdated  bool `json:",omitzero"`

	// These matter with a keeper; see hooks.go.
	HeldAtZero bool `json:",omitzero"`
	Returning  bool `json:",omitzero"`
	NoFallback bool `json:",omitzero"`
	Size       int  `json:",omitzero"` // 0 means the Count in the shape
	Dwindles   bool `json:",omitzero"`

	Retry *provisioning.RetryPolicy `json:",omitzero"`
}

func (h *history) drawSetup() setup {
	s := setup{
		OwnLoop:      h.oneIn(10),
		HasStore:     !h.oneIn(8),
		HasJournal:   !h.oneIn(6),
		Guarded:      h.oneIn(4),
		HasDefaults:  h.oneIn(8),
		LogsEvents:   h.oneIn(10),
		UsualCount:   pick(h.dice, 2, 3, 3, 4, 4, 5, 6, 12),
		Abilities:    make(map[provisioning.ProviderKind]abilities),
		SharedClient: h.oneIn(3),
		Roles:        make(map[provisioning.NodeGroupID]role),
		HoldsStrays:  h.oneIn(6),

		Retry:              h.drawRetryPolicy(),
		MaxInFlight:        pick(h.dice, 0, 0, 0, 1, 2, 4),
		SettleTime:         pick(h.dice, 0, 2*time.Minute, 5*time.Minute),
		MaxLossShare:       pick(h.dice, 0, 0, 0, 0.25, 1),
		Orphans:            pick(h.dice, 0, 0, 0, provisioning.OrphansDestroyed, provisioning.OrphansReported),
		Overlap:            pick(h.dice, 0, 0, 0, 5*time.Minute),
		InventoryInterval:  pick(h.dice, 0, 0, 0, 2*time.Minute, 15*time.Minute, 15*time.Minute, -1),
		CheckInterval:      pick(h.dice, 0, 3*time.Minute, 3*time.Minute),
		StoreProbeInterval: pick(h.dice, 0, 10*time.Minute, 10*time.Minute, -1),
	}
	s.Managed = s.HasStore && h.oneIn(4)
	for _, kind := range providerKinds {
		s.Abilities[kind] = pick(h.dice, onlyRents, lists, drainsAndChecks, listsAndDrains, listsAndDrains, doesAll, doesAll)
	}
	for _, id := range groupIDs {
		s.Roles[id] = h.drawRole()
	}
	return s
}

func (h *history) drawRole() role {
	r := pick(h.dice,
		role{}, role{}, role{},
		role{HasTenant: true, AskDuringBoot: h.oneIn(2)},
		role{HasTenant: true, Sized: true},
		role{HasTenant: true, Stateful: true},
		role{HasTenant: true, HasKeeper: true, Stateful: true, HeldAtZero: h.oneIn(2), NoFallback: h.oneIn(2)},
		role{HasTenant: true, HasKeeper: true, Sized: h.oneIn(2), Returning: h.oneIn(2)},
	)
	r.KeepOutdated = h.oneIn(12)
	if r.HasKeeper && r.Sized {
		r.Size = h.IntN(4)
		r.Dwindles = h.oneIn(2)
	}
	if h.oneIn(4) {
		r.Retry = new(h.drawRetryPolicy())
	}
	return r
}

// changeRole gives one group another role, as a deploy does that removes a pool, for example.
func (h *history) changeRole() {
	h.setup.Roles[pick(h.dice, groupIDs...)] = h.drawRole()
}

// drawRetryPolicy prefers long delays, because a history would otherwise spend its lines on repeating one call.
func (h *history) drawRetryPolicy() provisioning.RetryPolicy {
	if h.oneIn(10) {
		return provisioning.RetryPolicy{}
	}
	return provisioning.RetryPolicy{
		InitialDelay:           pick(h.dice, 5*time.Second, 20*time.Second, time.Minute),
		MaxDelay:               pick(h.dice, time.Minute, 5*time.Minute, 10*time.Minute),
		MaxRestartDelay:        pick(h.dice, 0, 20*time.Minute, time.Hour),
		Jitter:                 pick(h.dice, 0, 0.1, -1),
		OperationTimeout:       pick(h.dice, 0, time.Minute, 5*time.Minute),
		EndpointProbeInterval:  pick(h.dice, 0, 15*time.Second, 30*time.Second),
		EndpointTimeout:        pick(h.dice, 0, 0, 3*time.Minute, 3*time.Minute, -1),
		BootstrapTimeout:       pick(h.dice, 0, 5*time.Minute, 5*time.Minute, -1),
		AmbiguousCreateTimeout: pick(h.dice, 0, 3*time.Minute, 3*time.Minute, -1),
		StableAfter:            pick(h.dice, 0, 2*time.Minute),
		CancelLimit:            pick(h.dice, 0, 1, 2, -1),
		MaxRetryAfter:          pick(h.dice, 0, 2*time.Minute),
		DrainTimeout:           pick(h.dice, 0, 0, 4*time.Minute, 4*time.Minute, 15*time.Minute, 3*time.Hour, -1),
	}
}
