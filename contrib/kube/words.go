// This file has the stable words that programs match, or write into an object.

package kube

import "github.com/swactor/provisioning/condition"

// The types of the conditions in a [Status]. Exactly one of them is true, as the tools that follow kstatus expect.
const (
	ConditionReady       = "Ready"       // the cluster matches the spec
	ConditionReconciling = "Reconciling" // the operator is working on it
	ConditionStalled     = "Stalled"     // it makes no progress, or needs a person
)

// The reasons that this package adds to those of package condition. With these, the object is reconciling.
const (
	Listening condition.Reason = "Listening" // the leader first has to hear the machines
	Adopting  condition.Reason = "Adopting"  // the store lacks the run of the object, and its machines are being looked for
	NameInUse condition.Reason = "NameInUse" // an earlier cluster of this name is being deleted
	Retrying  condition.Reason = "Retrying"  // a request or a hook has failed, and is tried again; after ten minutes, the object is stalled
)

// With these reasons, all objects are stalled, because no process can lead.
const (
	NewStore        condition.Reason = "NewStore"        // the store is new, and no person has confirmed that yet
	StoreUnreadable condition.Reason = "StoreUnreadable" // the store is damaged, or from a later release
	IdentityLost    condition.Reason = "IdentityLost"    // the identity of package phonehome is missing or damaged
	NoLeader        condition.Reason = "NoLeader"        // the API server, the provider or the port fails, or the store is that of another kind
)

// With these reasons, one object is stalled until a person acts.
const (
	SpecRefused       condition.Reason = "SpecRefused"       // the Spec is invalid or too large, or a hook has refused it
	DeletionProtected condition.Reason = "DeletionProtected" // the object is deleted, and its quorum has data, or it does not own the cluster
	Unclaimed         condition.Reason = "Unclaimed"         // the object is deleted, and another operator may have its machines
	Unproven          condition.Reason = "Unproven"          // the store lacks the run, and the object is a copy
	NotAdoptable      condition.Reason = "NotAdoptable"      // the store lacks the run, and its adoption fails
	MachinesGone      condition.Reason = "MachinesGone"      // the store lacks the run or is a backup, and the provider lists no machine of it
	OtherRun          condition.Reason = "OtherRun"          // the store has another run than the object names
)

// The values of DeletionPolicyAnnotation.
const (
	policyDelete = "Delete"
	policyRetain = "Retain"

	// policyAbandon lets an object go while its cluster is still being deleted.
	policyAbandon = "Abandon"
)
