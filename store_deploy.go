// This file keeps a standby with old code from undoing a deploy.
//
// Each start offers its shape and its programs, and any difference from the last start counts as a deploy. But
// a standby offers them only when it takes over, which may be long after a younger process has deployed others.
// So the Store remembers when the process of the last deploy has begun, and an older one deploys nothing.

package provisioning

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"time"
)

// errOvertaken is the Status.NotInForce of such a process.
var errOvertaken = errors.New("provisioning: a process that began later has made the last deploy, so its shape and its programs stay; " +
	"restart this one to deploy its own")

// A startOffer is what a standby deploys beside its shape. It is zero for any other process.
type startOffer struct {
	startedAt time.Time // see seam.Host.StartedAt
	offeredAt time.Time
	groups    string // describes the sizes and the programs of the supervisors
}

// A storedDeploy is the last offer of a standby that differed from the one before.
type storedDeploy struct {
	Digest    []byte    `json:"digest,omitempty"`
	StartedAt time.Time `json:"startedAt,omitzero"`
}

// next returns the deploy that is in force once a start has offered shape, and whether that start is too old for it.
// A stored time in the future does not count, so that a wrong clock cannot block deploys for long.
func (last storedDeploy) next(offer startOffer, shape *Desired, hasHigherGeneration bool) (_ storedDeploy, isOvertaken bool) {
	if offer.startedAt.IsZero() {
		return storedDeploy{}, false
	}
	digest := sha256.Sum256(append(shape.digest[:], offer.groups...))
	switch {
	case bytes.Equal(digest[:], last.Digest):
		return last, false
	case offer.startedAt.Before(last.StartedAt) && !last.StartedAt.After(offer.offeredAt) && !hasHigherGeneration:
		return last, true
	}
	return storedDeploy{Digest: digest[:], StartedAt: offer.startedAt.UTC()}, false
}
