// This file defines the holds of a controller. controller_origin.go decides when one begins and ends.

package provisioning

import "errors"

// A Hold says why a [Controller] only lists its machines and listens to them. It is empty if the
// controller may act.
//
// A copy of a [Store] has the machines of another service on record, and a restored backup has old
// orders. So a run remembers its origin: the URL and the secret with which its machines report to
// package phonehome, and the [Place] of its store. A restart or a takeover changes neither. A
// controller that finds another origin rents, drains and destroys nothing, even in a teardown, until
// its machines or a person have said that it may. Its pools and scalers wait, and package members
// gives no orders. A [Tenant] of your own should wait too.
type Hold string

// The kinds of holds.
const (
	// HeldListening waits for the first list of the machines, and for their reports. It usually ends
	// within half a minute of that list. Otherwise it turns into one of the others.
	HeldListening Hold = "listening"

	// HeldUnheard means that the machines may be those of another service. It ends when one of them
	// has reported three times in a row, or with [Controller.Claim]. Without package phonehome, no
	// machine reports, so each move of the store needs a claim.
	HeldUnheard Hold = "unheard"

	// HeldOutdated means that the store is old, and that the machines are not as it has them. Put the
	// latest shape in force, and call [Controller.Resume].
	HeldOutdated Hold = "outdated"
)

// ErrUnclaimed means that the machines on record may be those of another service, because the store
// or the home has changed and none of them has reported since; see [Hold]. Once a person has made
// sure that they are not, call [Controller.Claim], and repeat the request.
var ErrUnclaimed = errors.New("provisioning: the machines may be those of another service, because the store, the address or the secret " +
	"of this one has changed, and none of them has reported here; if no other service has them, call Claim first")

// reason completes the sentence "it is paused, because".
func (h Hold) reason() string {
	switch h {
	case HeldListening:
		return "its store may be a copy or a backup, so it waits until its machines are listed, and one has reported here"
	case HeldUnheard:
		return "its store, its address or its secret has changed, and no machine has reported here since. If another service has " +
			"the machines, stop this one and delete its store. Otherwise let one of them report, or claim them"
	case HeldOutdated:
		return "its store is older than the machines, or they are not as it has them. Put the latest settings in force, and resume it"
	}
	return ""
}
