// This file has what pools and scalers have in common as tenants of a controller.

package sizing

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/scaling/reserve"
	"github.com/swactor/provisioning/internal/scaling/room"
)

const (
	// LongestJob is the limit of MaxJobTime.
	LongestJob  = 366 * 24 * time.Hour
	drainMargin = 10 * time.Minute // by which a drain outlasts every job
)

// Settings are the fields that the Config of a pool and that of a scaler share.
type Settings struct {
	Config
	Group      provisioning.NodeGroupID
	Warm       int
	Reserve    int
	KeepWarm   bool // Warm and Reserve do not yield to other groups
	MaxJobTime time.Duration
	ZeroAfter  time.Duration
}

// Check calls check for each rule of the settings.
func (s Settings) Check(check func(ok bool, field string, value any, must string)) {
	check(s.Max > 0 && s.Max <= provisioning.DefaultMaxNodes, "Max", s.Max, fmt.Sprint("be 1 to ", provisioning.DefaultMaxNodes))
	check(s.MaxJobTime > 0 && s.MaxJobTime <= LongestJob, "MaxJobTime", s.MaxJobTime, "be positive and at most a year")
	check(s.Warm >= 0 && s.Warm <= max(0, s.Max*s.Places), "Warm", s.Warm, "be 0 to the places on Max machines")
	check(s.Reserve >= 0 && s.Reserve <= max(0, s.Max), "Reserve", s.Reserve, "be 0 to Max")
	check(s.Reserve == 0 || s.BilledPer == 0, "Reserve", s.Reserve, "be 0 with BilledPer, because each start would begin a new period")
	check(s.IdleTime >= 0, "IdleTime", s.IdleTime, "not be negative")
	check(s.ZeroAfter >= 0, "ZeroAfter", s.ZeroAfter, "not be negative")
	check(s.BilledPer == 0 || s.BilledPer >= MinBilledPer, "BilledPer", s.BilledPer, fmt.Sprint("be 0 or at least ", MinBilledPer))
}

// Demand returns the demand of a group in which no job has run or waited for so long.
func (s Settings) Demand(waiting int, quiet time.Duration) Demand {
	if s.ZeroAfter > 0 && quiet >= s.ZeroAfter {
		return Demand{Waiting: waiting}
	}
	return Demand{Waiting: waiting, Warm: s.Warm, Reserve: s.Reserve}
}

// Tenant attaches a pool or a scaler to its controllers. It is safe for concurrent use, and calls
// nothing under its lock.
type Tenant struct {
	group  provisioning.NodeGroupID
	wake   chan struct{}
	turn   chan struct{}            // full while a Serve runs
	hooked *provisioning.Controller // sends its events; guarded by turn

	keeper     *reserve.Keeper
	hasReserve bool // at first, so the backend is wrapped

	mu       sync.Mutex
	settings Settings
	warmed   bool             // Warm or Reserve was raised since the last reading
	news     map[int]struct{} // the slots for the next reading
	yielding string           // see Yielding
}

// NewTenant returns a tenant with valid settings.
func NewTenant(s Settings) *Tenant {
	return &Tenant{group: s.Group, settings: s, wake: make(chan struct{}, 1), turn: make(chan struct{}, 1), news: map[int]struct{}{},
		keeper: reserve.NewKeeper(s.Group), hasReserve: s.Reserve > 0}
}

// Settings returns the settings in force.
func (t *Tenant) Settings() Settings {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.settings
}

// Resize replaces Max, Warm and Reserve, which have to be valid settings. It refuses a Reserve if there was none
// at first. Configure has then left the backend as it is, because programs may rely on its type.
func (t *Tenant) Resize(most, warm, reserved int) error {
	if reserved > 0 && !t.hasReserve {
		return fmt.Errorf("%w: Reserve is %d, must be 0 because the Config of group %q has none", provisioning.ErrInvalidConfig, reserved, t.group)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.warmed = t.warmed || warm > t.settings.Warm || reserved > t.settings.Reserve
	t.settings.Max, t.settings.Warm, t.settings.Reserve = most, warm, reserved
	t.Rouse()
	return nil
}

// Configure returns a copy of config in which self sizes the group, and a drain outlasts every job. It replaces
// an earlier tenant of the group, because a service may make a new pool for each controller and keep its config.
func (t *Tenant) Configure(config provisioning.ControllerConfig, self provisioning.Tenant) provisioning.ControllerConfig {
	last := config.Tenants[t.group]
	_, isOfKeeper := core.As[core.Members](last) // a keeper finds out by itself whether it can share the group
	if last != nil && last != self && !isOfKeeper {
		cmp.Or(config.Logger, slog.Default()).Warn("a pool or scaler replaces the one that was configured for its group", "group", t.group)
		config = t.withoutLast(config)
	}
	if !slices.Contains(config.Sized, t.group) {
		config.Sized = append(slices.Clip(config.Sized), t.group)
	}
	config.Tenants = maps.Collect(maps.All(config.Tenants))
	config.Tenants[t.group] = self
	config.GroupRetry = maps.Collect(maps.All(config.GroupRetry))
	retry := config.GroupRetry[t.group]
	retry.DrainTimeout = max(cmp.Or(retry.DrainTimeout, config.Retry.DrainTimeout), t.Settings().MaxJobTime+drainMargin)
	config.GroupRetry[t.group] = retry
	if t.hasReserve {
		return t.keeper.Configure(config)
	}
	return config
}

// withoutLast removes what an earlier tenant of the group has added. It will never serve again, so it could not answer.
func (t *Tenant) withoutLast(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	config.Backend = t.keeper.Unwrap(config.Backend)
	if others := config.MayStillWork; others != nil {
		config.MayStillWork = func(key provisioning.ExternalKey) bool {
			group, _, _ := SlotOf(key.Node)
			return group != t.group && others(key)
		}
	}
	return config
}

// SetGroup adds or replaces the group, and keeps its size. owner names the user in the error.
func (t *Tenant) SetGroup(ctx context.Context, update func(context.Context, func(*provisioning.ClusterShape)) error, group provisioning.NodeGroupSpec, owner string) error {
	if group.GroupID != t.group {
		return fmt.Errorf("%w: %q is not that of the %s, %q", provisioning.ErrUnknownGroup, group.GroupID, owner, t.group)
	}
	if faults := t.keeper.Check(group); faults != nil {
		return &provisioning.ShapeError{Faults: faults}
	}
	most := t.Settings().Max
	defer t.Rouse()
	return update(ctx, func(shape *provisioning.ClusterShape) { SetGroup(shape, group, most) })
}

// Rouse asks for a round.
func (t *Tenant) Rouse() {
	select {
	case t.wake <- struct{}{}:
	default: // a wake-up is waiting already
	}
}

// Woken yields a value after Rouse.
func (t *Tenant) Woken() <-chan struct{} { return t.wake }

// Note asks for a round that reads a slot.
func (t *Tenant) Note(index int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.news[index] = struct{}{}
	t.Rouse()
}

// SlotOf splits the name of a node.
func SlotOf(node provisioning.LogicalNodeID) (group provisioning.NodeGroupID, index int, ok bool) {
	dash := strings.LastIndexByte(string(node), '-')
	if dash < 0 {
		return "", 0, false
	}
	index, err := strconv.Atoi(string(node[dash+1:]))
	return provisioning.NodeGroupID(node[:dash]), index, err == nil
}

// Serve calls serve once the last controller has stopped. onEvent gets the events of the group's
// nodes. A free turn is taken even if ctx is done, because a teardown without machines ends at once,
// and may still need its tenant. running is false then.
//
// Serve waits while the controller is held, because the jobs, the agents and the machines may be those of another service.
func (t *Tenant) Serve(ctx context.Context, c *provisioning.Controller, onEvent func(provisioning.Event), serve func(s *Session, running bool)) {
	select {
	case t.turn <- struct{}{}:
	default:
		select {
		case t.turn <- struct{}{}:
		case <-ctx.Done():
			return
		}
	}
	defer func() { <-t.turn }()
	if t.hooked != c {
		t.hooked = c
		c.OnEvent(func(e provisioning.Event) {
			if e.Kind == provisioning.EventUpdateAccepted && !t.Settings().KnowsQueue { // else the next survey is soon enough
				t.Rouse()
			}
			if group, index, ok := SlotOf(e.Node); ok && group == t.group && e.Kind != provisioning.EventIgnored {
				onEvent(e)
				t.Note(index)
			}
		})
	}
	t.mu.Lock()
	t.warmed = false
	t.mu.Unlock()
	stopped := t.keeper.Attach(ctx, c, func(key provisioning.ExternalKey) {
		if _, index, ok := SlotOf(key.Node); ok {
			t.Note(index)
		}
	})
	if core.Root.AwaitRelease(ctx, c) != nil { // the lists need the reserve, so it is attached even in a hold
		return
	}
	s := &Session{Link: &Link{controller: c, group: t.group, reserve: stopped}, yielder: yielder{board: room.From(ctx)}, tenant: t, beganAt: time.Now()}
	s.hadGroup = s.readShape().Err == nil // its user may remove it as soon as the tenant serves
	// It waits for a pass that the hook may miss, and for memos that an earlier Run has left queued.
	serve(s, c.SetMemos(ctx) == nil)
}
