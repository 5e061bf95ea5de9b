// Package provisioning keeps a cluster of rented machines in its desired state.
// It rents machines, boots them, repairs them and gives them back.
//
// Describe the cluster in a [ClusterShape]: groups of equal nodes, each with a
// count, an image and boot parameters. The library compares this desired state
// with what it has observed, and takes the next safe step for every node until
// both match. It is level-triggered: a pass acts on what the library knows at that
// time, not on the event that caused it. Events may be lost, repeated or reordered.
//
// For a fleet whose size you set, start from docs/production.md. Two packages size
// a group for you: pool, if your service hands out its own jobs, and agents, if a
// CI server or a scheduler assigns them. README.md lists the other pages of the
// manual, and docs/glossary.md defines the terms.
//
// # Components
//
//   - [Controller] runs the reconcile loop. Most programs need only this type.
//   - [ClusterDriver] owns the observed state. It folds observations, decides,
//     and records every operation before it submits it.
//   - [Executor] calls the [EffectBackend] that you implement. It never runs the
//     same operation twice.
//   - [Decide] and [DecideNode] preview the next steps for a snapshot of the state.
//     They are pure functions. A pass applies the same rules, but may hold a step
//     back, for example during a pause or while a zone is sold out.
//
// # Writing your own loop
//
// To use a [ClusterDriver] without a [Controller]:
//
//  1. Pass every observation to [ClusterDriver.Deliver], from any goroutine. The
//     executor delivers its own results.
//  2. Call [ClusterDriver.DriveUntilBlocked] after deliveries, after
//     [ClusterDriver.UpdateDesired], and at [ClusterDriver.RequeueAt]. Call it
//     from one goroutine at a time.
//  3. Pass it the current time. The time may stand still or go back: no wait gets
//     longer, and no deadline passes early. A step forward counts as time that has
//     passed, even if it only corrects a clock that was behind.
//  4. Call [ClusterDriver.TriggerIfDue] right before an update, a Pause or a
//     Resume. Otherwise their events and the journal carry the time of the last
//     pass. Pass times in the order in which you read them, also from several
//     goroutines.
//  5. Sleep until RequeueAt or the next delivery. A slow periodic call is useful
//     only as a safety net.
//  6. To stop, stop driving and close the executor. The machines that
//     [ClusterDriver.Billed] lists keep running and keep costing money.
//
// # Identity
//
// A slot is named {group}-{index}. An attempt is one incarnation of a slot; its
// number is never reused. An operation is one call that is dispatched for an
// attempt. All requests of an attempt carry the same [ExternalKey], so that a
// retry adopts what an earlier call created.
//
// # Numbered rules
//
// Code and tests refer to rules by number: the decision rules R0 to R22
// (decide.go), the rules of a backend B1 to B14 ([EffectBackend]), the
// invariants of the state S1 to S9 ([ClusterState.Check]) and the guarantees G1
// to G16 (docs/guarantees.md).
package provisioning
