// This file defines the attempts that a case makes.

package fakebackend

import (
	"fmt"
	"maps"
	"time"

	"github.com/swactor/provisioning"
)

// attempt is one attempt, with the facts that the driver would remember.
type attempt struct {
	k    *kit
	key  provisioning.ExternalKey
	spec provisioning.LogicalNodeSpec

	sequence     uint64
	creates      uint32
	lastCreateAt time.Time
	unresolved   bool // a create has no final answer yet
	reached      bool // according to the answers, a create may have reached the provider
	lease        provisioning.ProviderLeaseID
	leases       []provisioning.ProviderLeaseID // all that are not destroyed
	endpoint     *provisioning.SSHEndpoint
	session      provisioning.BootstrapSessionID
	seen         *eventLog
	unheard      bool // the driver has missed its join

	over bool // nothing of it exists at the provider
	busy bool // a call has not returned
	lost bool // the kit could not destroy it within its patience
}

// attempt returns an attempt of slot index in group "{case}{suffix}".
func (k *kit) attempt(suffix string, index int, id provisioning.NodeAttemptID) *attempt {
	return k.attemptOf(k.id, provisioning.NodeGroupID(k.name+suffix), index, id)
}

func (k *kit) attemptOf(run provisioning.RunID, group provisioning.NodeGroupID, index int, id provisioning.NodeAttemptID) *attempt {
	return k.attemptsOf(run, group, index, 1, id)[0]
}

// attemptsOf returns an attempt for each of size slots of a group, starting at
// slot first.
func (k *kit) attemptsOf(run provisioning.RunID, group provisioning.NodeGroupID, first, size int, id provisioning.NodeAttemptID) []*attempt {
	g := k.subject.Group
	g.RunID, g.GroupID, g.Count = run, group, first+size
	g.Boot.Env = maps.Clone(g.Boot.Env)
	if g.Boot.Env == nil {
		g.Boot.Env = make(map[string]string)
	}
	g.Boot.Env["PROVISIONING_CHECK_SECRET"] = k.secret
	desired, err := provisioning.Expand(provisioning.ClusterShape{RunID: run, Generation: 1, Groups: []provisioning.NodeGroupSpec{g}})
	if err != nil {
		panic(fmt.Sprintf("Subject.Group: %v", err))
	}
	var attempts []*attempt
	for spec := range desired.All() {
		if spec.Index >= first {
			attempts = append(attempts, &attempt{k: k, over: true, seen: newEventLog(),
				spec: spec, key: provisioning.ExternalKey{Run: run, Node: spec.Node, Attempt: id}})
		}
	}
	k.attempts = append(k.attempts, attempts...)
	return attempts
}

// String returns the name of the attempt without the random part of the run.
func (a *attempt) String() string {
	name := fmt.Sprintf("attempt %d of %s", a.key.Attempt, a.key.Node)
	if a.key.Run != a.k.id {
		return name + " of another run"
	}
	return name
}

// live returns the result of Subject.Live. It returns false if Live failed.
func (a *attempt) live() (int, bool) {
	n, err := a.k.subject.Live(a.key)
	if err != nil {
		a.k.failAs(contract, "fix Subject.Live: the kit needs the number of machines", "Subject.Live failed: %v", err)
	}
	return n, err == nil
}

// agents returns the result of Subject.Agents. It returns false if Agents failed.
func (a *attempt) agents() (int, bool) {
	n, err := a.k.subject.Agents(a.key)
	if err != nil {
		a.k.failAs(contract, "fix Subject.Agents: the case needs the number of agents", "Subject.Agents failed: %v", err)
	}
	return n, err == nil
}

// Single calls. They run as the executor would run them: each on its own
// goroutine, one at a time per attempt, under a new OperationID.
