// This file says for how long a run of a task can be billed at most.

package membership

import (
	"cmp"
	"time"
)

const (
	// HearingTime is how long the service waits after the deadline for silent machines that may have succeeded before it.
	HearingTime = 5 * time.Minute
	// PowerOffDelay is how long a machine that can end its own bill leaves that to the service; see Overtime.
	PowerOffDelay = time.Hour
	// longestKeep is a night. Beyond that, running a task again is cheaper than waiting for the service.
	longestKeep = 16 * time.Hour

	defaultStop = 2 * time.Minute
	// releaseTime allows for the calls that drain and destroy a machine.
	releaseTime = 3 * time.Minute
	// bootTime allows for the time from the request for a machine until its user data runs.
	bootTime = 5 * time.Minute
)

// StopTime returns the time from SIGTERM to SIGKILL at the end of a run. stop is the setting of the group, or 0.
func StopTime(stop time.Duration) time.Duration { return cmp.Or(max(stop, 0), defaultStop) }

// Overtime returns how long a machine waits for the service once its command has been stopped at the deadline. One that has
// outputs to deliver keeps them for as long again as the task may take.
func Overtime(maxDuration time.Duration, hasOutputs bool) time.Duration {
	if !hasOutputs {
		return PowerOffDelay
	}
	return min(max(maxDuration, PowerOffDelay), longestKeep)
}

// Bound has the settings that limit the bill of one run. Restarts and successors are not among them, because a slot has one
// machine at a time, and the deadline is that of the run.
type Bound struct {
	Count       int
	MaxDuration time.Duration // no limit unless it is positive
	Stop        time.Duration // see StopTime
	KeepFor     time.Duration
	HasOutputs  bool
	Sidecars    []SidecarBound
}

// SidecarBound is a sidecar that the task needs, directly or through another sidecar.
type SidecarBound struct {
	Count int
	Stop  time.Duration
}

// MachineHours returns the most that the machines of a run and of its sidecars can take together. It assumes that the
// service is able to destroy machines from the deadline on. The time for delivering outputs comes on top.
func (b Bound) MachineHours() (hours float64, isBounded bool) { return b.hoursWith(HearingTime) }

// UnattendedMachineHours also holds if the service ends for good, provided that the machines can end their own bill.
// A machine that has never reached the service counts from its boot, so it gets bootTime more.
func (b Bound) UnattendedMachineHours() (hours float64, isBounded bool) {
	return b.hoursWith(Overtime(b.MaxDuration, b.HasOutputs) + bootTime)
}

// hoursWith adds hours, because a sum of durations could overflow.
func (b Bound) hoursWith(delay time.Duration) (hours float64, isBounded bool) {
	if b.MaxDuration <= 0 {
		return 0, false
	}
	toGo := func(stop time.Duration) float64 { return StopTime(stop).Hours() + releaseTime.Hours() }
	life := b.MaxDuration.Hours() + delay.Hours() + b.KeepFor.Hours() + toGo(b.Stop)
	hours = float64(b.Count) * life
	sidecars := 0
	for _, s := range b.Sidecars { // they go after the task, and at worst one after the other
		sidecars, life = sidecars+s.Count, life+toGo(s.Stop)
	}
	return hours + float64(sidecars)*life, true
}
