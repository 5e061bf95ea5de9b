// This file draws faults for tests that do not script them.

package fakebackend

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// Random returns a function for Config.OnCall that gives a share of all calls a fault. With a
// share of 0.2, about every fifth call has one:
//
//	fake := fakebackend.New(fakebackend.Config{OnCall: fakebackend.Random(seed, 0.2)})
//
// Any call may be refused or throttled, or lose its answer before or after its effect. A create
// may also find the provider sold out or over its quota, or yield a machine that is dead or has no
// address yet. A machine may be lost before it is ready, and its agent may never join, which
// takes a BootstrapTimeout to notice. A service should get over all of these by itself.
//
// The fault follows from the seed, the key and the operation, and not from the order of the calls.
// So a test that chooses its RunID gets the same faults again, however its goroutines are
// scheduled. A scripted outcome other than [OK] is left as it is. No call blocks, and no ready
// machine ends: use [Backend.Script] and [Backend.Kill] for that.
//
// Random panics unless share is between 0 and 1.
func Random(seed uint64, share float64) func(Call) Outcome {
	if !(share >= 0 && share <= 1) {
		panic(fmt.Sprintf("fakebackend: the share of faults is %v, must be 0 to 1", share))
	}
	return func(c Call) Outcome {
		hash := sha256.Sum256(fmt.Appendf(nil, "%d %s %d %d", seed, c.Key.Token(), c.Kind, c.Operation.Sequence))
		draw := rand.New(rand.NewPCG(binary.BigEndian.Uint64(hash[:]), binary.BigEndian.Uint64(hash[8:])))
		if c.Outcome != OK() || draw.Float64() >= share {
			return c.Outcome
		}
		faults := slices.Concat(faultsOfAnyCall, faultsOfOperation[c.Kind])
		return faults[draw.IntN(len(faults))]
	}
}

// The faults that [Random] draws from.
var (
	faultsOfAnyCall   = []Outcome{Rejected(), Throttled(), RetryAfter(30 * time.Second), Error(), Ambiguous(), DoneAmbiguous(), DoneError()}
	faultsOfOperation = map[provisioning.OperationKind][]Outcome{
		provisioning.CreateLease:    {OutOfCapacity(), Quota(), OKNoEndpoint(), Dead()},
		provisioning.LookupEndpoint: {NotReady(), Lost()},
		provisioning.StartBootstrap: {NoJoin(), Lost()},
	}
)
