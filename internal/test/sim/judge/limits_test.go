//go:build proof

// This file lists what the judge lets pass although a user may mind it: the limits of the library, the time that it gets
// to act, and what no story shows. A sentence in the manual excuses nothing, so a verdict that accepts a limit has to name it
// from this list. If the limit loses work or data, mark it with loss, and give it a cap in ceilings_test.go.
//
// A story that fails is a fault of the library until you have shown otherwise. A new limit needs a loss that no default can
// prevent. Delay and cost need none, because they fail no story.

package judge

import "time"

// A limit is harm that the library does not prevent. Its text is the harm, and its comment is the reason.
type limit string

// losses has the lines by which docs/promises.md names the limits that lose work or data.
var losses = map[string]bool{}

// loss marks a limit that loses work or data. TestPromisesNameEachLoss then demands its line in the manual.
func loss(line string) limit {
	losses[line] = true
	return limit(line)
}

// shortcomings are the limits that a better library could avoid. TestPromisesNameEachShortcoming demands their lines in the manual.
var shortcomings = []limit{staleAddress, serversOneByOne, repeatedShrink, unkeptLeaver}

// These limits end jobs.
var (
	// Only SIGTERM closes the worker of a plain queue, and a machine that never answers cannot be billed for ever.
	cutOutlastsDrain = loss("a job of a plain queue is killed if a network partition outlasts its drain")
	// A head that has failed may never take a result again.
	replacedHead = lostHead + ", because the result of a job has nowhere to go"
	lostHead     = loss("a job or a task loses its work if its head fails and is replaced")
	// Its provider lists it as dead, which is how a head that will never be back looks too.
	headIsOff = goneHead + ", and is switched off"
	// Nobody can tell whether it will come back, and the workers cannot be drained without it.
	downHead = goneHead + ", and has been down for its tolerance"
	goneHead = loss("a job is lost if its head has gone or is down during a teardown or removal")
	// The result has nowhere to go, and no job system is left that knows the job.
	orphanedJob = goneHead + ", and its worker is then ended"
	// The result was still on its way, and after a notice an exit with 0 does not show that the job was finished.
	unreportedJob = repeatedWork + ", because the result of a job was on its way"
	repeatedWork  = loss("finished work is repeated if its machine is drained or lost before the result is stored")
)

// These limits concern a service that has cause to doubt itself.
var (
	// A successor may need the quota of the silent machine, and nothing else can test the network. It takes five refusals in a
	// row, and fewer than three silent machines.
	blindOutage = loss("one machine an hour is replaced after the first hour if no witness can be rented")
	// Somebody has asked for the end of the bill, and a machine that never answers cannot be billed for ever.
	drainInOutage = loss("a job can end with a drain that gets no time back")
	// A witness would boot the same image, and a bad one has to halt as fast as ever.
	earlyOutage = loss("an outage looks like a bad image if the store knows no machine that has reported")
	// No machine could report to a copy of that store, so it looks like an ordinary deploy to another path or address.
	copyOfIdleRun = loss("only the home or only the location differs while the run has no running machine")
	// It looks like a service whose first address was wrong, and has been corrected.
	copyOfNewRun = loss("the copy of a single controller has another URL and was made before any machine was ready")
)

// These limits let a bad image end further jobs.
var (
	lateHalt = loss("the rollout of an image that kills jobs can be halted late or never")
	// Half an hour proves an image, and a death in the last checkTime is not known yet.
	lateDeath = lateHalt + ", because a machine seems to have lasted, which makes the image the fallback"
	// Machines that had run well and die together look like an outage, so they count as one failure.
	deathsInWaves = lateHalt + ", because its machines die late and in waves"
	// Nothing says whether it has failed within its half hour or after it, so it counts neither for its image nor against it.
	agedUnseen = lateHalt + ", because the trial of a failed machine has ended in a downtime"
	// Such a machine has worked for as long as it was needed, just as one with a good image would have.
	briefTrial = lateHalt + ", because its machines are given back or stopped before its flaw shows"
)

// These limits harm clusters.
var (
	// The failure comes within blindTime of the turn, so no report shows it yet.
	unseenFailure = riskyStop + ", because that was seconds ago"
	// No working check has shown which member hangs, and the new program may be the cure for all of them.
	blindRestart = riskyStop + ", because the check is broken"
	riskyStop    = loss("stopping a member can cost a quorum its majority if no check has shown yet that another has failed")
	// Their last reports are younger than lastReportTime, so nothing shows the loss yet.
	lossInTurn = loss("a leaving member's disk is destroyed if the other members have lost their disks only seconds before")
	// The service keeps these disks and calls for a person, because it cannot copy data or repair software.
	givenUpDisk    = loss("an operator has to back up and destroy a member that cannot be replaced safely")
	loneMember     = givenUpDisk + ", because it is a single database"
	stuckShards    = givenUpDisk + ", because it cannot run for the hand-over"
	brokenMajority = givenUpDisk + ", because a majority needs a member with a bad image"
	disarmedMember = givenUpDisk + ", because the script of an earlier release starts nothing after a drain"
	brokenReplica  = givenUpDisk + ", because it cannot take part in a switchover"
	// The replication is the user's, and the service sees no writes.
	unreplicatedWrite = loss("writes that only the primary has are lost if its machine is deleted or given up")
	// A new machine counts as empty until it has passed a check, or a successor with a bad image could never be dropped.
	unprovenCopy = loss("a successor that has never passed a check can be dropped with the last copy of the data")
	// Otherwise a quorum with a bad image could never be replaced. Its founders have foundingTime. With a program, it takes an edit.
	failedFounding = loss("a quorum's data can be given up if no member has ever passed a check")
	// The service sees the same when it restarts while the first machines have an image that never boots, and those have to go.
	earlyBackup = loss("a quorum can lose its disks if you restore a backup that was made while it first booted")
	// It would otherwise hold up its restart or its successor for ever.
	slowCommand = loss("a cluster's command is killed if it does not stop in time")
	// The store has lost its spec, and whether it was meant to stay. A head that reports the desired spec in time is taken back.
	forgottenMember = loss("a working head or rank is replaced if the restored store does not know its machine")
)

// These limits cost a task its work.
var (
	// A program that learns of a preemption saves its state and exits with 0 too, and nothing tells the two apart.
	doneWhileLeaving = repeatedWork + ", because a task may only have saved a checkpoint"
	// Only the machine knew of it. For example, it was lost while the service was down, or a backup was restored.
	unstoredSuccess = repeatedWork + ", because only that machine knew of the success of a task"
	// That looks like an image that does not boot. The user has to call Retry.
	unluckyTask = loss("a task is stopped if three of its new machines fail for reasons that look like a bad image")
	// It is the limit replacedHead, for the try of a task.
	replacedSidecar = lostHead + ", because a task starts again"
)

// The remaining limits lose neither work nor data. These concern bad images.
const (
	// A machine behind a network cut looks like a machine that does not boot. The operator has to call Retry.
	unluckyImage limit = "bad luck halts a good image"
	// The store has lost its spec, and no list of a provider has it. The operator has to drain it.
	presumedSpec limit = "a member that was taken back keeps its old image"
)

// These limits concern changes of a program.
const (
	// Nothing tells the two apart, and only failed machines halt the rollout of an image.
	blamedImage limit = "a new machine is replaced if a bad program meets a new image"
	// Its program has never been steady on that image, so it may be the cause, and the member may have to vote before it can leave.
	blamedProgram limit = "a member whose image keeps crashing gets a program that needs a later image"
	// Neither the store nor any machine that reports knows the later program.
	forgottenProgram limit = "after a restore, a new machine starts with the program of the backup"
)

// These limits concern the result of a task that fails anyway.
const (
	// That script does not say when its command has exited, so the order of the reports decides.
	untimedExit limit = "with the script of an earlier release, a task has the status of a rank that failed later"
)

// These limits interrupt the commands of a cluster.
const (
	// The list goes out before the address of a machine that has rebooted is looked up again.
	staleAddress limit = "after a restore, a client can restart with an old address of its server"
	// A backup from their first boot has the servers as starting, and they are listed as up one by one.
	serversOneByOne limit = "after a restore, a client can restart although its server works"
	// The backup has a rank that has left since, and its departure ends a round.
	repeatedShrink limit = "after a restore, a gang that has shrunk since the backup starts another round"
	// Only the keeper of the quorum knows that the member has yet to take its turn, so it is listed as leaving.
	unkeptLeaver limit = "a client can restart if your program forgets a quorum that has a member to replace"
	// Its members have been listed as leaving, and are listed as up one by one.
	returningQuorum limit = "a client can restart when its quorum is put back into the shape"
	// It has no other way to get the new addresses of a group that it needs.
	smallQuorumRestart limit = "a quorum of one or two is down while a member restarts"
	// Nothing is left of the earlier database, neither a disk nor a record.
	forgottenFounding limit = "a group founds a new database after the loss of all disks and of the store"
)

// These limits cost a machine, or the bound of a bill.
const (
	// A scaler cannot rent a second machine to test the list, and would keep a hung agent for good.
	loneAgent limit = "a false list is believed in a group of one machine"
	// A hang leaves no record, so nothing shows the service why the agent has exited.
	unseenOutage limit = "an exit counts, because a head that hung is back before the service has looked"
	// It cannot run meanwhile, and nobody knows how long that will last.
	restingTask limit = "a task gives good machines back while it lacks a rank or its head"
	// It is down or paused, or its store or its provider fails. The bound for machines that end themselves still holds.
	hinderedService limit = "the bill of a task ends later if the service cannot act at the deadline"
)

// The library gets these times to learn of a fact, or to act on it. Until then, it may still act on what it knew before.
const (
	// reactionTime is enough for the service to notice something by a list or a check, and
	// to repeat a call that has just failed.
	reactionTime = 5 * time.Minute
	// callLag is how long a call may take from its decision to the provider. With MaxInFlight it is
	// queuedCallLag, because the call may wait behind some that hang.
	callLag, queuedCallLag = 2 * time.Minute, 10 * time.Minute
	// checkTime is how long a dead agent can pass for a working one: three reports and a check.
	checkTime = 4 * time.Minute

	// outageSighting is how long a service needs to see that the job system is down, once it has heard of an exit.
	outageSighting = 5 * time.Second

	// blindTime is how long the failure of a member may go unseen.
	blindTime = 12 * time.Second
	// lastReportTime is how long a report shows that its machine has a disk, plus the call that relies on it.
	lastReportTime = blindTime + latency
	// foundingTime is how long a database has for its first good check. It is two minutes from the start of
	// a founder, less the time in which the others start.
	foundingTime = 105 * time.Second
	// longestTurnDelay is how long it may take from the turn of a member to its drain.
	longestTurnDelay = 30 * time.Second
	// operatorPatience is how long the operator of a quorum tries harmless remedies before a disk is given up.
	operatorPatience = 20 * time.Minute

	// storeTime is how long a service may take from a report of a success until it has stored that.
	storeTime = 3 * time.Second
	// tieTime is how close two exits may be for either to count as the first.
	tieTime = 70 * time.Millisecond
)

// The judge's world is simpler than the real one, so it says nothing about what lies outside these bounds:
//
//   - A call takes effect when it is sent. If a former leader made a call before it woke up, that call has no effect.
//     A restore voids later backups.
//   - A job takes at most 55 minutes, or 90 under a pool or a scaler, and a network cut at most 45. With a full queue,
//     jobs take one to three minutes, and the only trouble is bad images and deploys.
//   - The job service has one pool of at most eight machines, and cuts of up to four and a half hours. Only a marked backup of it
//     is restored, and its operator waits for the jobs whose claims that has lost before a teardown.
//   - The job system runs over phonehome only. If it names its agents, it follows the rules of slurm.Cloud, but is not
//     that code. Each of its jobs then takes one whole machine, and can be requeued.
//   - A queue without a list has no agents that run and do not work, because nothing would show that.
//   - Only the groups of scalers are removed. Those and the groups of a fixed size are renamed. If a deploy drops the scaler, the
//     old agents get no new jobs, and the operator waits for the running ones before a teardown, and deletes their registrations.
//   - Only groups of a fixed size meet a wrong token, a late address or a standby with an old shape. The token is wrong only while
//     at least three machines work, and none is lost.
//   - A scaler that starts its agents again states MaxExits, so only the workers of a cluster meet an outside outage.
//   - A quorum has one, three, four or five members, no secrets, and disks that are never full and lose no write. A
//     program lacks the membership of its quorum only while the store knows that group's machines, and no new member joins
//     meanwhile. Members that have joined find each other at new addresses.
//     A machine gets no new address before its user data has run, and no program loses both the store and the membership.
//   - Workers need one head or one quorum of three. They have no reserve and no cap, a story of theirs has no restore, and its
//     spells take at most 15 minutes. A head that restarts in place keeps its registrations.
//   - A task has at most four machines and one head, and its spells take at most 15 minutes. Its store is restored only after
//     its result was kept. A program exits with 0 before it is done only for a checkpoint, after a SIGTERM for one of its ranks.
//     Only a task with a bound has a sidecar with a bad image, or harms its head. No task has outputs or keeps its machines.
//   - Only the stories with doubts or coincidences have outages of hours in every kind of group, and a store that knows its place.
//     A copy has one controller and no manager. It gets no report, lives for less than an hour, and its calls have no effect.
//   - A manager has at most four clusters, and no secrets. Its store is never lost, and each backup has the judged cluster. It is
//     copied or moved only if the manager has hooks. The commands and the machines of the other customers never fail.
//   - The hooks keep the rules of the manual, and their cloud has unique names. A create takes effect within four minutes, and a
//     process that has lost its lease sends none. Data does not change after the first Ensure. Check accuses only the machines of
//     the other customers.
//   - Of a scaler's rollout, the judge checks the canary, but not the rest of the budget.

// accepts returns applies, and records that the story has met the limit.
func (w *world) accepts(l limit, applies bool) bool {
	if applies && w.verdict.limits[l] == 0 {
		w.logf("(it is accepted that %s)", l)
		w.verdict.limits[l] = 1
		if !l.hasKnownResults() {
			w.verdict.spent[excuses]++
		}
	}
	return applies
}
