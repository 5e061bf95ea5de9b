// This file logs stops and starts. To the controller a stopped machine is a ready node, so
// no event shows them. The keys are those of provisioning.LogEvents, so that one search finds all lines of a node.

package reserve

import (
	"errors"
	"log/slog"
	"time"

	"github.com/swactor/provisioning"
)

// The reasons for which a new term gives a machine up.
var (
	errUnfinished = errors.New("its stop was interrupted, or its stop or start has failed")
	errUnwanted   = errors.New("its lease is over, or the group has no reserve any more")
)

func (t *Term) logOf(key provisioning.ExternalKey) *slog.Logger {
	return provisioning.LoggerFromContext(t.ctx).With("node", key.Node, "attempt", uint64(key.Attempt))
}

// logBegin takes Stopping or Starting as call, and so does logEnd.
func (t *Term) logBegin(key provisioning.ExternalKey, call State) {
	t.logOf(key).Info(string(call) + " a machine of the reserve")
}

func (t *Term) logEnd(key provisioning.ExternalKey, call State, took time.Duration, err error) {
	verb, done := "stop", "stopped"
	if call == Starting {
		verb, done = "start", "started"
	}
	if err != nil {
		t.logOf(key).Warn("cannot "+verb+" a machine of the reserve", "took", took, "error", err)
		return
	}
	t.logOf(key).Info(done+" a machine of the reserve", "took", took)
}

func (t *Term) logGivenUp(key provisioning.ExternalKey, why error) {
	t.logOf(key).Warn("giving up a machine of the reserve", "reason", why)
}
