// Package registration has the part of a scaler's memos that provisiond needs too: which agents a job system may
// still list. provisiond asks that when no scaler serves, for example about a group that has left its file. Package
// agents embeds [Agent] in the memos that it writes, so the two cannot disagree.
package registration

import (
	"encoding/json"

	"github.com/swactor/provisioning"
)

// Prefix returns the beginning of the keys of a group's memos. There is one memo for each registration.
func Prefix(group provisioning.NodeGroupID) string { return "agents/" + string(group) + "/" }

// Agent says whose registration a memo describes.
type Agent struct {
	Key  provisioning.ExternalKey `json:"key"`
	Name string                   `json:"name,omitempty"` // that it has on loan from a Namer
}

// Any reports whether the scaler of a group has a registration left to remove.
func Any(c *provisioning.Controller, group provisioning.NodeGroupID) bool {
	return len(c.Memos(Prefix(group))) > 0
}

// Agents returns the registered agents of a group. It leaves out a memo that cannot be read, which the scaler reports.
func Agents(c *provisioning.Controller, group provisioning.NodeGroupID) (agents []Agent) {
	for _, memo := range c.Memos(Prefix(group)) {
		var agent Agent
		if json.Unmarshal(memo.Value, &agent) == nil {
			agents = append(agents, agent)
		}
	}
	return agents
}

// Deletions returns the changes for [provisioning.Controller.SetMemos] that give up all registrations of a group. The job
// system may list those agents for good afterwards.
func Deletions(c *provisioning.Controller, group provisioning.NodeGroupID) (changes []provisioning.Record) {
	for _, memo := range c.Memos(Prefix(group)) {
		changes = append(changes, provisioning.Record{Key: memo.Key})
	}
	return changes
}
