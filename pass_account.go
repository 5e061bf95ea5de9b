// This file holds back the steps at a provider whose list may be that of another account.
// controller_account.go explains the danger, and judges the lists.

package provisioning

import (
	"slices"
	"time"
)

// firstContactTime is how long a new process may need to hear from its providers and its machines.
const firstContactTime = 3 * time.Minute

// An accountGuard knows at which providers the backend may have the wrong credentials.
type accountGuard struct {
	// doubted has an entry for each Lister whose last list was not believed.
	doubted []providers

	// contactBy is firstContactTime after the first pass.
	contactBy instant

	// awaitsFirstLists is true while the machines of an earlier process wait for the first list of
	// their provider. That ends at contactBy, so that lists which keep failing hold up no destroy.
	awaitsFirstLists bool
}

func (a *accountGuard) start(now instant) { setDefault(&a.contactBy, now.Plus(firstContactTime)) }

func (a *accountGuard) setAwaitsFirstLists(awaits bool) { a.awaitsFirstLists = awaits }

// setDoubted records whether the last list of the given providers is doubted, and reports whether
// that has changed.
func (a *accountGuard) setDoubted(listed providers, isDoubted bool) (changed bool) {
	rest, wasDoubted := withoutLister(a.doubted, listed)
	a.doubted = rest
	if isDoubted {
		a.doubted = append(rest, slices.Clone(listed))
	}
	return isDoubted != wasDoubted
}

// isNew reports whether the process has begun less than firstContactTime ago.
func (a *accountGuard) isNew(now instant) bool { return a.contactBy == 0 || a.contactBy.Ahead(now) }

// wakesAt returns when the wait for the first lists ends, or 0.
func (a *accountGuard) wakesAt() instant {
	if !a.awaitsFirstLists {
		return 0
	}
	return a.contactBy
}

// endWaitForFirstLists lets the machines of an earlier process go once there is no more to wait for.
func (c *cluster) endWaitForFirstLists(now instant) {
	if account := &c.inventory.account; account.awaitsFirstLists && (!c.inventory.hasUnlisted() || !account.isNew(now)) {
		account.setAwaitsFirstLists(false)
		c.gate.requestRecheck()
	}
}

// setDoubted is accountGuard.setDoubted, and also has the nodes decided again that may be affected.
func (c *cluster) setDoubted(listed providers, isDoubted bool) {
	if changed := c.inventory.account.setDoubted(listed, isDoubted); changed {
		c.gate.requestRecheck()
		c.gate.wakeQueued(&c.work, func(*node) bool { return true })
		c.timers.wakeDrains(&c.work)
	}
}

// isInDoubtedAccount reports whether the provider of n may be asked with the wrong credentials, and
// nobody has said that its machine is gone.
func (c *cluster) isInDoubtedAccount(n *node) bool {
	return anyCovers(c.inventory.account.doubted, n.template) && !n.leaving.isReportedLost
}

// stepAwaitsAccount reports whether a step has to wait for a list that is believed. A create would
// rent in the other account, a destroy would only forget the machine, and a drain would end its
// agent, whose answer is the only evidence.
func (c *cluster) stepAwaitsAccount(n *node, next decision) bool {
	return (next.action == Dispatch || next.action == BeginDelete) && c.isInDoubtedAccount(n)
}

// removalAwaitsFirstList reports whether the step would give back a machine of an earlier process
// before a list has shown that the account is the same.
func (c *cluster) removalAwaitsFirstList(n *node, next decision) bool {
	inv := &c.inventory
	isInherited := n.lease != "" && n.attempt < inv.firstAttempt
	if !inv.account.awaitsFirstLists || !isInherited || n.leaving.isReportedLost {
		return false
	}
	removes := next.action == BeginDelete || next.operation == DrainNode || next.operation.endsAgent()
	return removes && anyCovers(inv.unlisted, n.template)
}
