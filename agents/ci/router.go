// This file has the router and its groups.

package ci

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/core"
)

// Config configures a [Router]. Server is required.
type Config struct {
	Server Server
	// Groups are in the order in which they get jobs, so put the cheapest first.
	Groups []Group
	// Log gets a warning when jobs begin to wait for labels that fit no group. nil means the controller's Logger.
	Log *slog.Logger
}

// Router shares a [Server] among the scalers of several groups. It is safe for concurrent use. It
// surveys only when a scaler asks, so there is nothing to start or to close.
type Router struct {
	server   Server
	throttle throttle
	warnings warnings

	// mu is never held during a call of the server, or while a scaler counts its supply.
	mu       sync.Mutex
	groups   []checkedGroup                             // in their order; replaced, and never modified
	known    map[provisioning.NodeGroupID]checkedGroup  // also those that were removed
	scalers  map[provisioning.NodeGroupID]core.Surveyor // the last that has surveyed for each group
	joinedAt time.Time                                  // when a scaler was last added
	joined   chan struct{}                              // closed and replaced at that time
	latest   *round                                     // nil before the first survey
	wakeAt   time.Time                                  // of the latest wake-up, which may still be ahead
}

// New returns a router. The error wraps [provisioning.ErrInvalidConfig].
func New(config Config) (*Router, error) {
	if config.Server == nil {
		return nil, fmt.Errorf("%w: ci: Server is required", provisioning.ErrInvalidConfig)
	}
	r := &Router{server: config.Server, warnings: warnings{log: config.Log}, joined: make(chan struct{}),
		known: make(map[provisioning.NodeGroupID]checkedGroup), scalers: make(map[provisioning.NodeGroupID]core.Surveyor)}
	if err := r.SetGroups(config.Groups); err != nil {
		return nil, err
	}
	return r, nil
}

// SetGroups replaces the groups, from the next survey on. If the error is not nil, it wraps
// [provisioning.ErrInvalidConfig] and nothing changes.
//
// No job counts for a group that is left out, but its scaler can still drain and remove its agents.
// An agent keeps the labels with which it was enrolled.
func (r *Router) SetGroups(groups []Group) error {
	checked, err := checkGroups(r.server, groups)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.groups = checked
	for _, g := range checked {
		r.known[g.ID] = g
	}
	return nil
}

// System returns the System for the scaler of a group. You may wrap it, if you pass the contexts on.
//
// Its surveys fail with [provisioning.ErrUnknownGroup] until the router has had a group of that ID. They fail
// with [provisioning.ErrInvalidConfig] for the scaler of another group, and for a second scaler of this one.
func (r *Router) System(group provisioning.NodeGroupID) agents.System { return system{r, group} }

// wakeGap is the least time between two wake-ups. A push may queue a hundred jobs, each with its webhook.
const wakeGap = 500 * time.Millisecond

// Wake makes the scalers survey within half a second, or right after a survey that is under way. Call it
// when a webhook announces a job. It does not block, and many calls cause at most two surveys a second.
func (r *Router) Wake() {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if r.wakeAt.After(now) {
		return
	}
	delay := max(0, r.wakeAt.Add(wakeGap).Sub(now))
	r.wakeAt = now.Add(delay)
	time.AfterFunc(delay, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.latest != nil {
			r.latest.outdate()
		}
	})
}

// group returns a group that the router has or had.
func (r *Router) group(id provisioning.NodeGroupID) (checkedGroup, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	g, ok := r.known[id]
	if !ok {
		return g, fmt.Errorf("%w: ci: the router has no group %q", provisioning.ErrUnknownGroup, id)
	}
	return g, nil
}
