// This file remembers which machines have got their secrets before a reload changed them.
//
// The old and the new secrets are compared in memory, and the store gets only the keys of the machines. Even a digest would
// let the reader of a backup test guesses of a password. The price is that a change goes unnoticed while no process leads.

package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/scaling/registration"
)

const oldSecretsMemo = "provisiond/old-secrets"

// machinesByGroup is the content of that memo.
type machinesByGroup map[provisioning.NodeGroupID][]provisioning.ExternalKey

// variables are the secrets of a group. They are read-only.
type variables = map[string]string

// oldSecrets is safe for concurrent use.
type oldSecrets struct {
	mu       sync.Mutex
	term     *leader.Term                           // the last one, which may have ended; nil before the first
	last     map[provisioning.NodeGroupID]variables // the secrets that this process has last given to each group
	machines machinesByGroup
	had      map[provisioning.ExternalKey]variables // what those machines have, if this process has seen the change
}

// begin takes a term whose controller does not run yet, so no machine has its secrets.
func (o *oldSecrets) begin(t *leader.Term) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.term == nil {
		o.last, o.had = make(map[provisioning.NodeGroupID]variables), make(map[provisioning.ExternalKey]variables)
		o.machines = readOldSecrets(t.Controller)
	} else {
		o.prune()
	}
	o.term = t
	for group, secrets := range t.Fleet.Secrets {
		if last, known := o.last[group]; known && !maps.Equal(last, secrets) {
			o.noteChange(group, last, secrets)
		}
		o.last[group] = secrets
	}
}

// noteChange also drops the machines whose secrets are back, as when a change is undone. The caller holds mu.
func (o *oldSecrets) noteChange(group provisioning.NodeGroupID, last, next variables) {
	wasOld := make(map[provisioning.ExternalKey]bool)
	for _, key := range o.machines[group] {
		wasOld[key] = true
	}
	for _, key := range holdersOfSecrets(o.term, group) {
		if !wasOld[key] {
			o.machines[group], o.had[key] = append(o.machines[group], key), last
		}
	}
	o.drop(group, func(key provisioning.ExternalKey) bool {
		had, known := o.had[key]
		return known && maps.Equal(had, next)
	})
}

func (o *oldSecrets) drop(group provisioning.NodeGroupID, isOver func(provisioning.ExternalKey) bool) {
	var kept []provisioning.ExternalKey
	for _, key := range o.machines[group] {
		if isOver(key) {
			delete(o.had, key)
		} else {
			kept = append(kept, key)
		}
	}
	if o.machines[group] = kept; kept == nil {
		delete(o.machines, group)
	}
}

// forget is for a process that has lost the lead. Another process may change the secrets and the machines meanwhile.
func (o *oldSecrets) forget() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.term, o.last, o.machines, o.had = nil, nil, nil, nil
}

func readOldSecrets(c *provisioning.Controller) machinesByGroup {
	var stored machinesByGroup
	for _, memo := range c.Memos(oldSecretsMemo) {
		if err := json.Unmarshal(memo.Value, &stored); err != nil {
			slog.Warn("the list of the machines with old secrets cannot be read, so the status leaves them out", "error", err)
			stored = nil
		}
	}
	all := make(machinesByGroup)
	maps.Copy(all, stored)
	return all
}

// holdersOfSecrets returns the machines whose command is known to have started. A stopped machine of a reserve is up
// too, but it has no agent yet.
func holdersOfSecrets(t *leader.Term, group provisioning.NodeGroupID) (keys []provisioning.ExternalKey) {
	registered := make(map[provisioning.ExternalKey]bool)
	for _, agent := range registration.Agents(t.Controller, group) {
		registered[agent.Key] = true
	}
	_, isFixed := core.As[core.Members](t.Tenant(group))
	for _, record := range t.Driver().NodesOf(group) {
		n := lifecycle.FromRecord(&record)
		hasStarted := n.MayWork && !n.ReadyAt.IsZero() && !n.Unproven
		if hasStarted && (isFixed || registered[n.Key]) {
			keys = append(keys, n.Key)
		}
	}
	return keys
}

// prune drops the machines that work no more, or have got the secrets of the term. The caller holds mu.
func (o *oldSecrets) prune() {
	for group := range o.machines {
		renewer, renews := core.As[core.Members](o.term.Tenant(group))
		o.drop(group, func(key provisioning.ExternalKey) bool {
			n, _ := lifecycle.Find(o.term.Driver(), key)
			return !n.MayWork || renews && renewer.HasGivenSecrets(key)
		})
	}
}

// warnings returns a sentence for each group that has such machines.
func (o *oldSecrets) warnings() (all []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.prune()
	for _, group := range slices.Sorted(maps.Keys(o.machines)) {
		var slots []provisioning.LogicalNodeID
		for _, key := range o.machines[group] {
			slots = append(slots, key.Node)
		}
		remedy := "To replace them, and erase their disks, run provisiond drain SLOT for one at a time"
		if _, renews := core.As[core.Members](o.term.Tenant(group)); renews {
			remedy = "Each gets the new secrets when its command starts again"
		}
		if o.term.Fleet.CheckRestart(group) == nil {
			remedy += ", as after provisiond restart " + string(group)
		}
		all = append(all, fmt.Sprintf("The secrets of %s have changed since these machines got theirs: %s. %s", group, display.Some(slots), remedy))
	}
	return all
}

// store brings the memo of a term up to date. The next call makes up for a failure, which the controller reports itself.
func (o *oldSecrets) store(ctx context.Context, t *leader.Term) {
	memo, isDue := o.nextMemo(t)
	if !isDue {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, houseKeeping)
	defer cancel()
	if err := t.SetMemos(ctx, memo); err != nil {
		slog.Debug("cannot store the list of the machines with old secrets", "error", err)
	}
}

func (o *oldSecrets) nextMemo(t *leader.Term) (memo provisioning.Record, isDue bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if t == nil || t != o.term {
		return memo, false
	}
	o.prune()
	if memo.Key = oldSecretsMemo; len(o.machines) > 0 {
		var err error
		if memo.Value, err = json.Marshal(o.machines); err != nil { // it has only strings and numbers
			panic(fmt.Sprintf("no JSON for memo %q: %v", memo.Key, err))
		}
	}
	var stored []byte
	for _, record := range t.Memos(oldSecretsMemo) {
		stored = record.Value
	}
	return memo, !slices.Equal(stored, memo.Value)
}
