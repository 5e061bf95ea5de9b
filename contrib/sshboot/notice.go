// This file passes on when a provider will take its machines back.

package sshboot

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// Notifier is an optional interface of a [Provider] that knows when leases end. The
// Backend reports each end as [provisioning.LeaseEnds], so that the node is drained in time.
type Notifier interface {
	// LeaseEnds returns when the provider will take the machines of these attempts. It
	// leaves out those without a known end. It is called every 10 s while any agent is
	// expected or has joined, so answer from memory what rarely changes.
	//
	// The result counts even if there is an error. The first error in a row is logged
	// to the Logger of each controller. [provisioning.ErrStillWorking] is not logged: it says that some
	// ends are not read yet, and that the next call may have them.
	LeaseEnds(context.Context, []Attempt) (map[provisioning.ProviderLeaseID]time.Time, error)
}

const (
	noticeInterval = 10 * time.Second // leaves most of the two minutes of a spot notice
	noticeTimeout  = time.Minute
)

// leaseEnds has the end of each lease that has one.
type leaseEnds = map[provisioning.ProviderLeaseID]time.Time

// watchNotices reports new and changed ends of leases until the backend is closed.
func (b *Backend) watchNotices(notifier Notifier) {
	var reported leaseEnds
	failing := false
	for {
		select {
		case <-time.After(noticeInterval):
		case <-b.ctx.Done():
			return
		}
		var err error
		reported, err = b.reportNotices(notifier, reported)
		failed := err != nil && !errors.Is(err, provisioning.ErrStillWorking)
		if failed && !failing && b.ctx.Err() == nil {
			for _, log := range b.loggers() {
				log.Warn("sshboot: cannot find out when leases end", "error", err)
			}
		}
		failing = failed
	}
}

// loggers returns the distinct loggers of the nodes, in the order of their runs.
func (b *Backend) loggers() (all []*slog.Logger) {
	b.mu.Lock()
	defer b.mu.Unlock()
	byRun := make(map[provisioning.RunID]*slog.Logger)
	for key, n := range b.nodes {
		byRun[key.Run] = n.log
	}
	for _, run := range slices.Sorted(maps.Keys(byRun)) {
		if !slices.Contains(all, byRun[run]) {
			all = append(all, byRun[run])
		}
	}
	return all
}

// reportNotices asks the provider once. It reports the ends that differ from the known
// ones or have a new sink, and returns all.
func (b *Backend) reportNotices(notifier Notifier, known leaseEnds) (leaseEnds, error) {
	var attempts []Attempt
	sinks := make(map[provisioning.ProviderLeaseID]provisioning.BootstrapSink)
	newSinks := make(map[provisioning.ProviderLeaseID]bool)
	b.mu.Lock()
	for _, n := range b.nodes {
		attempts, sinks[n.Lease] = append(attempts, n.Attempt), n.sink
		newSinks[n.Lease], n.newSink = n.newSink, false
	}
	b.mu.Unlock()
	if len(attempts) == 0 {
		return nil, nil
	}
	slices.SortFunc(attempts, func(a, b Attempt) int { return strings.Compare(string(a.Lease), string(b.Lease)) })
	ctx, cancel := context.WithTimeout(b.ctx, noticeTimeout)
	defer cancel()
	ends, err := notifier.LeaseEnds(ctx, attempts)
	reported := make(leaseEnds)
	for _, a := range attempts {
		end, last := ends[a.Lease], known[a.Lease]
		// An incomplete answer may lack the earliest end, so it puts none off.
		if end.IsZero() || err != nil && !last.IsZero() && end.After(last) {
			end = last
		}
		if !end.Equal(last) || newSinks[a.Lease] && !end.IsZero() {
			sinks[a.Lease].LeaseEnds(time.Until(end))
		}
		reported[a.Lease] = end
	}
	return reported, err
}
