// This file lets a test name the slot of one run.

package fakebackend

import (
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

// InRun names the slot of one run. Pass the result to any method of [Backend] that takes
// the name of a slot. A plain name means that slot in every run, which matters once several
// clusters share a Backend:
//
//	fake.Kill("w-0")                            // in every cluster
//	fake.Kill(fakebackend.InRun("blue", "w-0")) // only in the run "blue"
//
// A call uses up the script for its run before the script for every run. Only this package
// understands the result, so do not pass it to a controller.
func InRun(run provisioning.RunID, node provisioning.LogicalNodeID) provisioning.LogicalNodeID {
	if run == "" {
		panic("fakebackend: InRun needs a run; Status.RunID has the one that a controller has chosen")
	}
	return provisioning.LogicalNodeID(run) + "/" + node
}

// address is a slot in one run, or in every run if run is empty.
type address struct {
	run  provisioning.RunID
	node provisioning.LogicalNodeID
}

// parseAddress takes a result of [InRun] apart. Runs and groups contain no '/'. The name of a
// slot for an orphan begins with one, and is a plain name.
func parseAddress(name provisioning.LogicalNodeID) address {
	if run, node, ok := strings.Cut(string(name), "/"); ok && run != "" {
		return address{provisioning.RunID(run), provisioning.LogicalNodeID(node)}
	}
	return address{node: name}
}

func (a address) matches(key provisioning.ExternalKey) bool {
	return key.Node == a.node && (a.run == "" || key.Run == a.run)
}

// addressed returns the accounts of the slot that a test has named. The lock is held.
func (b *Backend) addressed(name provisioning.LogicalNodeID) []*account {
	to := parseAddress(name)
	accounts := b.accountsOf(to.node)
	if to.run == "" {
		return accounts
	}
	return slices.DeleteFunc(slices.Clone(accounts), func(a *account) bool { return !to.matches(a.key) })
}

// scriptID names a script of a slot. An empty run means every run.
type scriptID struct {
	run  provisioning.RunID
	kind provisioning.OperationKind
}

// scriptFor returns the script that the next call of a run follows.
func (s *slot) scriptFor(run provisioning.RunID, kind provisioning.OperationKind) scriptID {
	if own := (scriptID{run, kind}); len(s.scripts[own]) > 0 {
		return own
	}
	return scriptID{kind: kind}
}
