// This file delivers the events of a driver to its hooks, such as Config.OnEvent.
//
// Any goroutine may queue an event, but only the one that runs the passes calls the hooks. That
// keeps the events in order, and it lets a caller of UpdateDesired hold a lock that a hook takes.

package provisioning

import "fmt"

// addHook adds a hook, which is called after the others. It ignores nil.
func (d *ClusterDriver) addHook(hook func(Event)) {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	d.events.addHook(hook)
}

// announce queues EventStarted. It names the run, because a Controller may have chosen the RunID.
func (d *ClusterDriver) announce(interfaces string) {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	reason := fmt.Sprintf("run %s with %d slots on record; %s", d.latest.run, d.cluster.state.Len(), interfaces)
	d.events.add(Event{Kind: EventStarted, Generation: d.latest.generation, Reason: reason})
}

// reportFailure adds err and the time to e, and queues it. It does nothing if e has no kind.
func (d *ClusterDriver) reportFailure(e Event, err error) {
	if e.Kind == 0 {
		return
	}
	e.Err = err
	e.Stack = stackOf(err)
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	e.At = d.clock.tick.AsTime()
	d.events.add(e)
}

// deliverEvents calls the hooks for each queued event, including those that are queued meanwhile.
// The caller has set schedule.running. It holds inputMu, which is released during each call.
// It has to defer its unlock, because the lock is taken again even if a hook ends the goroutine.
func (d *ClusterDriver) deliverEvents() {
	for d.events.hasWaiting() {
		hook, e := d.events.takeNextCall()
		e.Run = d.latest.run
		d.callHook(hook, e)
	}
}

// deliverEventsWhileIdle is deliverEvents for a caller that is not running a pass.
func (d *ClusterDriver) deliverEventsWhileIdle() {
	d.schedule.beginIdleWork()
	defer d.schedule.endIdleWork()
	d.deliverEvents()
}

// callHook releases inputMu, calls a hook, and takes the lock again. It turns a panic of the hook
// into an EventPanic. It does the same if the hook ends the goroutine, which it cannot prevent.
func (d *ClusterDriver) callHook(hook func(Event), e Event) {
	d.events.beginCall(d.clock.tick)
	d.inputMu.Unlock()
	isPanicReport := e.Kind == EventPanic
	returned := false
	defer func() {
		if returned {
			d.inputMu.Lock()
			d.events.endCall()
			return
		}
		report := Event{Kind: EventPanic, Reason: describePanic("OnEvent", recover()), Stack: panicStack()}
		d.inputMu.Lock()
		d.events.endCall()
		d.events.recordPanic(report.Reason + "\n" + report.Stack)
		if !isPanicReport { // Otherwise a hook that always panics would get events forever.
			report.At = d.clock.tick.AsTime()
			d.events.add(report)
		}
	}()
	hook(e)
	returned = true
}

// An eventQueue holds the hooks, and the events that not all of them have received yet.
// ClusterDriver.inputMu guards it.
type eventQueue struct {
	hooks    []func(Event)
	waiting  []Event // oldest first
	nextHook int     // the index of the hook that gets waiting[0] next

	// onlyWarnings is true while the only hook is the default of a Controller, so that the passes need
	// not describe what goes well.
	onlyWarnings bool

	// callBeganAt is when the running call of a hook began, or 0 if none is running. A hook that
	// blocks holds up all passes, so DriverStats and Explain show it.
	callBeganAt instant

	panics    uint64 // how often a hook has panicked
	lastPanic string // the text and the stack of the last panic
}

// setFirstHook adds the hook of the configuration.
func (q *eventQueue) setFirstHook(hook func(Event), onlyWarnings bool) {
	q.addHook(hook)
	q.onlyWarnings = onlyWarnings
}

func (q *eventQueue) addHook(hook func(Event)) {
	if hook != nil {
		q.onlyWarnings = false
		q.hooks = append(q.hooks, hook)
	}
}

func (q *eventQueue) hasHooks() bool { return len(q.hooks) > 0 }

func (q *eventQueue) hasWaiting() bool { return len(q.waiting) > 0 }

// add queues events, or drops them if there is no hook.
func (q *eventQueue) add(events ...Event) {
	if q.hasHooks() {
		q.waiting = append(q.waiting, events...)
	}
}

// takeNextCall returns the next hook to call, and its event. The queue moves on before the call is
// made, so a hook that ends its goroutine does not get the same event again.
func (q *eventQueue) takeNextCall() (func(Event), Event) {
	hook, e := q.hooks[q.nextHook], q.waiting[0]
	q.nextHook++
	if q.nextHook == len(q.hooks) {
		q.nextHook = 0
		q.waiting = q.waiting[1:]
	}
	if len(q.waiting) == 0 {
		q.waiting = nil // Free the memory, which may be that of a large pass.
	}
	return hook, e
}

func (q *eventQueue) beginCall(now instant) { q.callBeganAt = now }

func (q *eventQueue) endCall() { q.callBeganAt = 0 }

func (q *eventQueue) recordPanic(description string) {
	q.panics++
	q.lastPanic = description
}
