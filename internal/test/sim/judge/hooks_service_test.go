//go:build proof

// This file has the hooks of a manager, and the cloud in which they work. Each cluster has a network, a balancer with a target for
// each member that is up, and a key, which only its Data has. The hooks keep the rules of the manual, but have much trouble.

package judge

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

const (
	longestCreate   = 4 * time.Minute // until a create whose answer is lost takes effect
	longestHang     = 3 * time.Minute // of a call that ignores its context
	longestEviction = 4 * time.Minute // of the work of a machine
	network         = "network"
)

// These are counted in verdict.seen.
const (
	lateCreate          incident = "create of Ensure that takes effect late"
	createAfterFinalize incident = "create that takes effect after a Finalize"
	killedInHook        incident = "manager that is killed in a hook"
	finalizedRun        incident = "Finalize that succeeds"
	agreedDrain         incident = "Drain that agrees"
)

// A mishap is a way in which a call of a hook goes wrong.
type mishap int

const (
	hookFails mishap = iota
	hookIsNotDone
	hookTimesOut
	hookHangs
	hookPanics
	mishaps
)

var seenMishaps = map[mishap]incident{hookFails: "hook that fails", hookIsNotDone: "hook that is not done",
	hookTimesOut: "hook that runs out of time", hookHangs: "hook that ignores its context", hookPanics: "hook that panics"}

var errCloud = errors.New("the cloud does not answer")

// outside is all that the hooks act on.
type outside struct {
	hookRandom *rand.Rand
	estates    map[provisioning.RunID]*estate
	keys       int // that Ensure has made
}

// An estate is what one run has outside. The cloud has unique names, so a second create of a thing has no effect.
type estate struct {
	run       provisioning.RunID
	owner     *customer // nil for the judged cluster
	things    map[string]bool
	pending   int // creates that have yet to take effect
	evictions map[provisioning.ExternalKey]*eviction
	key       []byte // of the last machine that was rented, which the operator keeps a copy of
	isLost    bool   // the store has been restored, and the manager has not shown the run since

	estateLedger
}

// An eviction takes the work off a machine.
type eviction struct {
	askedAt, doneAt time.Duration
	answer          error // until then
	agreedAt        time.Duration
	wasAtWork       bool // Drain has returned ErrStillWorking
}

func (e *estate) hasRemains() bool { return e != nil && len(e.things)+e.pending > 0 }

// estateOf also tells the operator the run of a customer, as a service that keeps a record of its clusters does in Ensure.
func (w *world) estateOf(name string, run provisioning.RunID) *estate {
	if e := w.estates[run]; e != nil {
		return e
	}
	e := &estate{run: run, things: map[string]bool{}, evictions: map[provisioning.ExternalKey]*eviction{}}
	e.wasUp = map[provisioning.ExternalKey]bool{}
	if name != judgedName {
		if e.owner = w.customerOf(name, run); e.owner.run == "" {
			e.owner.run = run
		}
	}
	w.estates[run] = e
	return e
}

func (p *process) addHooks(config *clusters.Config) {
	w := p.world
	config.Ensure, config.Finalize, config.Drain, config.Check = p.ensure, p.finalize, p.drain, p.check
	switch w.hooks.defect {
	case lacksFinalize:
		config.Finalize = nil
	case lacksDrain:
		config.Drain = nil
	case lacksCheck:
		config.Check = nil
	}
	var lease context.Context
	lease, p.endLease = context.WithCancelCause(context.Background())
	p.openCalls = map[string]bool{}
	config.Store = leasedStore{sharedStore{p}, lease}
}

type leasedStore struct {
	sharedStore
	lease context.Context
}

func (s leasedStore) Context() context.Context { return s.lease }

func (w *world) isFlaky(oneIn int) bool {
	return w.hooks.isFlaky && w.now > w.firstStepAt() && w.hookRandom.IntN(oneIn) == 0
}

// callHook does the work of a hook in its turn, unless something goes wrong. No two calls in one lane may overlap.
func (p *process) callHook(ctx context.Context, hook spell, lane, name string, c clusters.Cluster, work func(*estate) error) error {
	w := p.world
	w.takeTurn(fmt.Sprint("hook ", name, " ", lane))
	if !p.leads() {
		return errDown
	}
	e := w.estateOf(name, c.RunID)
	defer p.judgeHookCall(e, hook, lane)()
	if !w.during(hook) && !w.isFlaky(8) {
		return work(e)
	}

	what := mishap(w.hookRandom.IntN(int(mishaps)))
	if what == hookIsNotDone && w.until[hook] > w.now+drainTimeout/2 { // which would put the deadline off
		what = hookFails
	}
	w.verdict.seen[seenMishaps[what]]++
	if hook != failingCheck {
		w.logf("%s of %s: %s", lane, name, seenMishaps[what])
	}
	switch what {
	case hookIsNotDone:
		return fmt.Errorf("%w: the cloud is busy", provisioning.ErrStillWorking)
	case hookTimesOut:
		<-ctx.Done()
		w.takeTurn(fmt.Sprint("hook ", name, " ", lane))
		return ctx.Err()
	case hookHangs: // it does its work when the manager no longer waits for it
		for end := w.now + between(w.hookRandom, time.Minute, longestHang); w.now < end && p.leads(); {
			w.sleep(5 * time.Second)
		}
		if p.leads() && !w.during(hook) {
			return errors.Join(work(e), errCloud)
		}
	case hookPanics:
		panic(errCloud)
	}
	return errCloud
}

// callCloud makes a request that changes something. The process may be killed before it gets the answer.
func (p *process) callCloud(effect func()) error {
	w := p.world
	if !p.leads() {
		return errDown
	}
	effect()
	if p.burn(); p.dead {
		w.verdict.seen[killedInHook]++
	}
	// The goroutines of the manager race after an answer, so that comes at an instant at which nothing else happens.
	w.sleep(latency + time.Duration(1+w.hookRandom.IntN(100_000))*time.Microsecond)
	return nil
}

func (p *process) create(e *estate, thing string) error {
	w := p.world
	if e.things[thing] {
		return nil
	}
	if !w.during(lateCreates) && !w.isFlaky(3) {
		return p.callCloud(func() { w.makeThing(e, thing) })
	}
	delay := longestCreate
	if !w.during(lateCreates) {
		delay = between(w.hookRandom, 5*time.Second, longestCreate)
	}
	return errors.Join(errCloud, p.callCloud(func() {
		e.pending++
		w.after(delay, func() {
			e.pending--
			if w.verdict.seen[lateCreate]++; e.wasFinalized {
				w.verdict.seen[createAfterFinalize]++
			}
			w.makeThing(e, thing)
		})
	}))
}

func (w *world) makeThing(e *estate, thing string) {
	w.logf("%v gets its %s", e, thing)
	e.things[thing] = true
}

// removeAllBut removes the things of an estate that are not wanted, the network last.
func (p *process) removeAllBut(e *estate, wanted []string) error {
	for _, thing := range slices.Backward(slices.Sorted(maps.Keys(e.things))) {
		if slices.Contains(wanted, thing) {
			continue
		}
		err := p.callCloud(func() {
			p.world.logf("%v loses its %s", e, thing)
			delete(e.things, thing)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func targetFor(key provisioning.ExternalKey) string {
	return fmt.Sprintf("target %s#%d", key.Node, key.Attempt)
}

func (p *process) ensure(ctx context.Context, name string, c clusters.Cluster) (key []byte, _ error) {
	w := p.world
	err := p.callHook(ctx, failingEnsure, "Ensure", name, c, func(e *estate) error {
		if len(c.Spec.Data) == 0 || w.hasHookDefect(ignoresData) {
			w.judgeNewKey(e)
			w.keys++
			key = fmt.Append(nil, "key", w.keys)
		}
		wanted := []string{network}
		for _, id := range slices.Sorted(maps.Keys(c.Conditions)) {
			for _, m := range members.List(c.Controller, id) {
				if m.State == members.Up || w.hasHookDefect(hidesItsTarget) {
					wanted, e.wasUp[m.Key] = append(wanted, targetFor(m.Key)), true
				}
			}
		}
		err := p.removeAllBut(e, wanted)
		for _, thing := range wanted {
			if err == nil {
				err = p.create(e, thing)
			}
		}
		if err == nil {
			e.wasEnsured, e.ensured = true, wanted
		}
		return err
	})
	if w.hasHookDefect(hidesErrors) {
		return key, nil
	}
	return key, err
}

func (p *process) finalize(ctx context.Context, name string, c clusters.Cluster) error {
	return p.callHook(ctx, failingFinalize, "Finalize", name, c, p.clear)
}

func (p *process) clear(e *estate) error {
	w := p.world
	w.judgeFinalize(e)
	err := p.removeAllBut(e, nil)
	if err == nil {
		w.logf("%v is finalized", e)
		w.verdict.seen[finalizedRun]++
		e.wasFinalized = true
	}
	return err
}

func (p *process) drain(ctx context.Context, name string, c clusters.Cluster, m members.Member) error {
	w := p.world
	lane := fmt.Sprintf("Drain of %s#%d", m.Key.Node, m.Key.Attempt)
	if w.takeTurn("hook " + name + " " + lane); !p.leads() {
		return errDown
	}
	ev := w.evictionOf(w.estateOf(name, c.RunID), m.Key) // even a call that goes wrong starts the time limit
	err := p.callHook(ctx, failingDrain, lane, name, c, func(e *estate) error {
		if w.hasHookDefect(cleansUpEarly) {
			return p.clear(e)
		}
		if w.now < ev.doneAt {
			return fmt.Errorf("%w: its work is being moved", ev.answer)
		}
		if ev.agreedAt == 0 {
			w.logf("Drain agrees for %s#%d of %v", m.Key.Node, m.Key.Attempt, e)
			w.verdict.seen[agreedDrain]++
			ev.agreedAt = w.now
		}
		return nil
	})
	ev.wasAtWork = ev.wasAtWork || errors.Is(err, provisioning.ErrStillWorking)
	return err
}

// evictionOf begins the eviction unless it has begun.
func (w *world) evictionOf(e *estate, key provisioning.ExternalKey) *eviction {
	if e.evictions[key] == nil {
		e.evictions[key] = &eviction{askedAt: w.now, answer: anyOf(w.hookRandom, provisioning.ErrStillWorking, provisioning.ErrDrainHeld, errCloud)}
		if w.isFlaky(2) {
			e.evictions[key].doneAt = w.now + between(w.hookRandom, 0, longestEviction)
		}
	}
	return e.evictions[key]
}

func (p *process) check(ctx context.Context, name string, c clusters.Cluster) (sick map[provisioning.ExternalKey]string, _ error) {
	w := p.world
	err := p.callHook(ctx, failingCheck, "Check", name, c, func(e *estate) error {
		sick = map[provisioning.ExternalKey]string{}
		for _, g := range w.desk.guests {
			if g.key.Run == e.run && (g.isSick || w.now < g.seemsSickUntil) {
				sick[g.key] = "it is not ready"
			}
		}
		return nil
	})
	return sick, err
}
