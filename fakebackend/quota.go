// This file limits the number of machines, as the account at a real provider does.

package fakebackend

// SetQuota limits how many machines may exist at once, over all runs. A create that would exceed the limit ends as with the outcome
// [Quota], whereas a repeated create still finds its machine. Dead machines count until they are destroyed. A limit below the present
// number destroys nothing, and a negative one means no limit, which is the default.
func (b *Backend) SetQuota(machines int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.quota = machines
}

// isAtQuota also counts the machines that late creates have yet to make. The lock is held.
func (b *Backend) isAtQuota() bool {
	if b.quota < 0 {
		return false
	}
	used := 0
	for _, s := range b.slots {
		for _, a := range s.accounts {
			used += len(a.machines) + len(a.landings)
		}
	}
	return used >= b.quota
}
