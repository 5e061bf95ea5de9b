// This file finds the log of a machine that has failed to boot.

package provisioning

import (
	"maps"
	"slices"
)

// BootLogger is an optional interface of a backend that keeps the end of an agent's log after a
// failed boot, as phonehome does on request. The controller only passes it on; see [Controller.BootLog].
type BootLogger interface {
	// BootLog returns the end of the log as plain text, or "" if it has none for this attempt.
	// It must not block, and it must be safe for concurrent use.
	BootLog(ExternalKey) string
}

// BootLog returns the end of the agent's log if the attempt still boots or has failed to, also after
// its machine is gone. It returns "" unless the backend is a [BootLogger] that has that log. The
// backend may be inside [ByProvider] and [RateLimited].
//
// The text comes from the machine, and may hold secrets. So it is in no event, store or journal.
func (c *Controller) BootLog(key ExternalKey) string {
	for _, logger := range c.bootLoggers {
		if text := logger.BootLog(key); text != "" {
			return text
		}
	}
	return ""
}

func bootLoggersOf(backend EffectBackend) []BootLogger {
	switch b := backend.(type) {
	case BootLogger:
		return []BootLogger{b}
	case interface{ bootLoggers() []BootLogger }: // also a type that embeds a ByProvider
		return b.bootLoggers()
	}
	return nil
}

func (p ByProvider) bootLoggers() (all []BootLogger) {
	for _, kind := range slices.Sorted(maps.Keys(p)) {
		all = append(all, bootLoggersOf(p[kind])...)
	}
	return all
}

func (r *rateLimited) bootLoggers() []BootLogger { return bootLoggersOf(r.backend) }
