// This file keeps the truth about each machine, whatever the controller believes.

package jobworld

import (
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core/seam"
)

// Host is the machine of one attempt. Its methods need the lock of the world.
type Host struct {
	Key   provisioning.ExternalKey
	Spec  provisioning.LogicalNodeSpec
	Image string // that of Spec

	RentedAt  time.Time
	UpAt      time.Time // the end of its last boot; zero if it never comes up
	StoppedAt time.Time // the beginning of its stop; zero while it runs
	GoneAt    time.Time // the end of its destroy; it is set when that begins
	Boots     int

	Jobs      []*Job
	Uses      int       // jobs that have begun on it
	BusyUntil time.Time // the end of work that no pool and no job system knows
	Drained   bool      // DrainNode has reached it

	// Its script, its shim and its agent.
	Script    ScriptState
	ReportAt  time.Time // when the shim reports next
	Secrets   int       // how often it was sent the variables of an agent
	Name      string    // of the agent
	Started   bool      // the agent has got its variables
	StartedAt time.Time
	Status    string // of the agent, once that has exited
	Signaled  bool   // the agent has got SIGTERM, and exits after its jobs; see System.CannotClose

	// What is wrong.
	Cut   bool          // it makes no report and answers no check or drain, but its jobs run on
	Dead  bool          // the provider has taken it or its agent has exited, so no job on it can be killed
	Hung  bool          // its agent is offline, takes no job and ignores SIGTERM
	Unfit bool          // its agent is online, but the jobs cannot use it
	Slow  time.Duration // its script reports a start until this long after RentedAt

	stoppedFor time.Duration // before StoppedAt
	idleSince  time.Time
	noJoin     bool // its bootstrap reports nothing
	discarded  bool // by a job of a pool
	players    []chan struct{}
}

// Exit ends the agent with its jobs. Its shim reports that.
func (h *Host) Exit(status string) {
	h.Status, h.ReportAt = status, time.Time{}
	h.DropJobs()
	h.wake()
}

// DropJobs ends the jobs of the machine, as a cancel does. They count neither as done nor as killed.
func (h *Host) DropJobs() {
	for len(h.Jobs) > 0 {
		h.Jobs[0].end()
	}
}

// StoppedFor returns how long the machine was stopped until at. Each stop is billed for ten more seconds.
func (h *Host) StoppedFor(at time.Time) time.Duration {
	if h.StoppedAt.IsZero() {
		return h.stoppedFor
	}
	return h.stoppedFor + max(0, at.Sub(h.StoppedAt)-10*time.Second)
}

// Host returns the host of a key, or nil if the cloud has never had a call for it.
func (w *World) Host(key provisioning.ExternalKey) *Host {
	return Read(w, func() *Host { return w.hosts[key] })
}

// Rented returns the number of machines that were ever rented.
func (w *World) Rented() int { return Read(w, func() int { return len(w.Hosts) }) }

// Live returns the machines that exist at the provider, oldest first.
func (w *World) Live() []*Host {
	return Read(w, func() []*Host {
		return slices.DeleteFunc(slices.Clone(w.Hosts), func(h *Host) bool { return !w.Exists(h) })
	})
}

// Exists reports whether the provider has the machine. It may be called with the lock.
func (w *World) Exists(h *Host) bool { return w.Cloud.LiveKey(h.Key) > 0 }

// Take lets the provider take a machine back. Only a list shows that.
func (w *World) Take(key provisioning.ExternalKey) {
	w.Do(func() {
		if h := w.hosts[key]; h != nil && w.Exists(h) {
			if h.Dead = true; h.Started {
				h.Exit("137")
			}
			w.Cloud.Remove(key.Node)
		}
	})
}

// Exit ends the agent of a machine without a shim. Its backend reports that to the present process.
func (w *World) Exit(key provisioning.ExternalKey, status string) {
	w.locked(func() { w.hosts[key].Dead = true })
	provisioning.BootstrapSink{Node: key.Node, Attempt: key.Attempt, Deliver: w.Controller().Deliver}.Exited(status)
}

// call decides how a call of the cloud ends, and notes what it does to a machine.
func (w *World) call(c fakebackend.Call) fakebackend.Outcome {
	outcome := c.Outcome
	if onCall := Read(w, func() func(fakebackend.Call) fakebackend.Outcome { return w.OnCall }); onCall != nil {
		outcome = onCall(c)
	}
	if outcome != fakebackend.OK() && !w.options.Stepped {
		time.AfterFunc(time.Nanosecond, w.updateCloud) // by then a slow call has scheduled its end
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	h := w.see(c.Key, c.Spec)
	if c.Kind == provisioning.StartBootstrap && (w.hasBadImage(h) || w.Isolated.Load()) {
		outcome = fakebackend.NoJoin()
	}
	h.noJoin = h.noJoin || outcome == fakebackend.NoJoin() && w.Cloud.StartedKey(h.Key) == 0
	if outcome != fakebackend.OK() || !w.Exists(h) {
		return outcome
	}
	switch c.Kind {
	case provisioning.DrainNode:
		if h.Drained = true; h.BusyUntil.After(w.Now()) {
			return fakebackend.Busy()
		}
	case provisioning.DestroyLease:
		w.destroy(h, 0)
	}
	return outcome
}

func (w *World) hasBadImage(h *Host) bool { return h.Image != "" && h.Image == w.BadImage }

// see returns the host of a key, and notes its rental once the cloud has made the machine.
func (w *World) see(key provisioning.ExternalKey, spec provisioning.LogicalNodeSpec) *Host {
	h := w.hosts[key]
	if h == nil {
		h = &Host{Key: key, Spec: spec, Image: spec.Shape.Image}
		w.hosts[key] = h
	}
	if h.RentedAt.IsZero() && w.Cloud.CreatedKey(key) > 0 {
		h.RentedAt, w.Hosts = w.Now(), append(w.Hosts, h)
		if w.options.Phonehome && !w.hasBadImage(h) {
			// A nanosecond for each host lets the service act first, and then the machines in their order.
			w.switchOn(h, w.ScriptTime+time.Duration(len(w.Hosts)))
		}
	}
	return h
}

// switchOn begins a boot that takes d.
func (w *World) switchOn(h *Host, d time.Duration) {
	h.stoppedFor, h.StoppedAt, h.UpAt = h.StoppedFor(w.Now()), time.Time{}, w.Now().Add(d)
	if h.Boots++; h.Boots == 1 && w.OnUp != nil {
		onUp := w.OnUp
		w.After(d, func() { onUp(h) })
	}
	if w.options.Phonehome {
		w.runScript(h)
	}
	if s := w.Process(); w.options.Phonehome || s != nil && s.Scaler != nil {
		w.runShim(h)
	}
}

// destroy notes a destroy that takes d, and the jobs that it kills.
func (w *World) destroy(h *Host, d time.Duration) {
	if h.GoneAt.IsZero() {
		h.GoneAt = w.Now().Add(d)
	}
	if !h.Dead {
		w.killJobs(h, "its machine was destroyed")
	}
	if h.Started && h.Status == "" {
		h.Exit("137")
	}
}

// killJobs notes that the service has ended the work of a machine.
func (w *World) killJobs(h *Host, how string) {
	n := len(h.Jobs)
	if h.BusyUntil.After(w.Now()) {
		n, h.BusyUntil = n+1, w.Now()
	}
	for range n {
		w.Killed = append(w.Killed, fmt.Sprintf("a job on %s (attempt %d) at %s: %s (told to drain: %v)",
			h.Key.Node, h.Key.Attempt, w.Now().Format(time.Stamp), how, h.Drained))
	}
	h.DropJobs()
}

// Workers returns Hosts without the witnesses. The caller holds the lock.
func (w *World) Workers() []*Host {
	return slices.DeleteFunc(slices.Clone(w.Hosts), func(h *Host) bool { return seam.IsWitness(h.Key.Node) })
}
