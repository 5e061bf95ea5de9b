//go:build proof

// This file lists what the judge lets pass although a user may mind it: the limits of the library, the time that it gets
// to act, and what no story shows. A count of 0 means that nothing else has happened. A sentence in the manual excuses
// nothing, so a verdict that accepts a limit has to name it from this list. If the limit loses work or data, mark it with loss,
// and give it a cap in ceilings_test.go. A new limit needs a reason why the service cannot know better. If it could,
// mend the library, or add the limit to shortcomings, so that the manual has to tell users about it.

package judge

import (
	"slices"
	"testing"
	"time"
)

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
var shortcomings = []limit{queuedCreate, forgottenShortage, staleAddress, serversOneByOne, keptOrphan, unheardAfterMove, blockedAfterRestore,
	repeatedShrink, unkeptLeaver}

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
	// A successor may need the quota of the silent machine, and nothing else can test the network.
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
	// The store has lost its spec, and whether it was meant to stay.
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
	// Another try would cost it its only machine again. The operator has to call Retry.
	soldOutImage limit = "a shortage halts the rollout of a group of one"
	// Once HaltAfter machines have come up, further boots that fail look like an outage.
	luckyImage limit = "an image that fails two boots in three is not halted"
	// A single-use agent that has exited with 0 and is not listed looks like one that has done its job.
	provenByLie limit = "a false list proves an image whose agents do nothing"
	// The store has lost its spec, and no list of a provider has it. The operator has to drain it.
	presumedSpec limit = "a member that was taken back keeps its old image"
	// A refusal without a cause looks the same as expired credentials.
	refusedImage limit = "an image that the provider refuses is never halted"
)

// These limits concern changes of a program.
const (
	// Nothing tells the two apart, and only failed machines halt the rollout of an image.
	blamedImage limit = "a new machine is replaced if a bad program meets a new image"
	// Its program has never been steady on that image, so it may be the cause, and the member may have to vote before it can leave.
	blamedProgram limit = "a member whose image keeps crashing gets a program that needs a later image"
	// The first machine with it has had a fault of its own, and is gone. The operator has to ask for a restart.
	unluckyProgram limit = "bad luck stops a good program"
	// Nothing tells its fault from one of the program. The service calls for a person, and names the machine.
	faultInTrial limit = "a faulty machine holds a change up until a person drains it"
	// Neither the store nor any machine that reports knows the later program.
	forgottenProgram limit = "after a restore, a new machine starts with the program of the backup"
)

// These limits concern the result of a task that fails anyway.
const (
	// That script does not say when its command has exited, so the order of the reports decides.
	untimedExit limit = "with the script of an earlier release, a task has the status of a rank that failed later"
	// That looks like an outage, so each of the five lost tries takes up to two hours.
	frozenTask limit = "a task without a bound whose machines all freeze fails only after hours"
	// Only a MaxDuration limits the tries that end with the machine of a head. Without one, the operator has to repair the head.
	spoiledByHead limit = "a task without a bound gets no result while its head keeps failing"
	// A fault of the program or of a peer can end the same rank first each time, as a bad machine would.
	wrongBlame limit = "a good machine of a task is replaced after failed tries"
)

// These limits make jobs wait.
const (
	// Without that pause, each slot would ask a zone that is sold out.
	closedAlternative limit = "a job waits for an alternative that is closed"
	// The create may have made a machine, so the job gets a second slot only after overdueTime.
	unansweredCreate limit = "a job waits for a create that gets no answer"
	// The machine may be behind a network cut, so it is given up only after overdueTime.
	unansweredDrain limit = "a job waits for the place of a machine that does not answer its drain"
	// The time of a boot stands still while the service is down or paused, and the cleanup of a silent machine gets no answer.
	prolongedBoot limit = "a job waits for a machine that has had its time to boot"
	// Lists can lag, so the machine seems to boot until two lists have lacked it.
	vanishedBoot limit = "a job waits for a machine that has vanished during its boot"
	// Nobody could hear the machine while the service was down, so that time does not count for its tolerance.
	silentInDowntime limit = "after a downtime, a lost machine keeps its place for its tolerance"
	// An agent has OfflineTime to connect, to come back or to take a job.
	absentAgent limit = "a job waits for an agent that takes no jobs"
	// A start has switchLimit. Meanwhile its machine counts towards Max, and may still go back into the reserve.
	slowStart limit = "a job or a gap in the reserve waits for a machine that is slow to start"
	// MaxInFlight also counts the calls to machines that cannot be reached.
	queuedCreate limit = "a create can wait behind calls that hang"
	// Otherwise the group with the longer queue would get each machine that the cap allows.
	turnOfNeighbor limit = "a job waits while the cap saves for another group"
	// A list may lag, and a copy of the store that believed it would rent under the keys of the original.
	emptyListAfterMove limit = "a moved store whose machines are all gone rents nothing until its lists have settled"
	// No boot of the image is known, so several silent machines look like a slow image or a network cut.
	manyBadBoots limit = "several machines of an image that never joins hold their jobs"
	// A larger group would get the fallback in its further slots, and the deploy would stay untried.
	deployOnTrial limit = "jobs wait while HaltAfter machines try a deploy"
	// Nothing tells it from a slow boot, and there is no room for a second machine.
	firstBootAtMax limit = "the very first boot of a full group holds its job"
	// Max is a promise about money, so it counts that machine too.
	keptDud limit = "a machine that is kept for inspection has the last place"
	// The check may be wrong, and then each further machine that is given up is lost.
	keptAtLimit limit = "a machine that is down keeps its place while the successors of others do not last"
	// A list of the provider can lag, so the machine gets firstReportTime to show that it lives.
	lossAtStart limit = "after a restart, the job of a dead machine is requeued late"
	// Its probe last saw a job, which may go on behind a network cut.
	frozenInOutage limit = "a machine that froze during a job keeps its place for the hour of an outage"
	// The workers are drained first, or a full queue would hold the head for ever.
	awaitedJobs limit = "new jobs wait while a planned change of their head waits for the running ones"
	// Nothing is stored about a shortage, so the new process has to see it last for five minutes again.
	forgottenShortage limit = "a restart of the service delays a job that needs the room of another group's idle machines"
	// Machines that have failed or got no job say that the next would fare no better, so the tries are spaced out.
	backOff limit = "a job waits for the pause between two tries"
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
	// A copy would hear just as little. The operator has to claim the machines.
	unheardAfterMove limit = "after a move, a new address or a restore, a service whose machines are all silent repairs nothing"
	// The members cannot always say who has left, and the lists of the provider can lag.
	blockedAfterRestore limit = "after a restore, a quorum can be blocked for a quarter of an hour"
	// It has no other way to get the new addresses of a group that it needs.
	smallQuorumRestart limit = "a quorum of one or two is down while a member restarts"
	// Nothing is left of the earlier database, neither a disk nor a record.
	forgottenFounding limit = "a group founds a new database after the loss of all disks and of the store"
)

// These limits cost money.
const (
	// The list may be wrong, and the machines may have jobs. Only a new agent can show that it is right.
	unsettledDoubt limit = "offline agents keep their machines while no new agent comes online"
	// That looks like an outage, in which successors would fare no better.
	seemingOutage limit = "machines that fail together stay for longer than one would"
	// Nothing else can tell a machine that has frozen from an outage of the service.
	unwitnessedFreeze limit = "the only machine stays for an hour of silence if no witness can be rented"
	// The machine may still reach its queue, and nothing else knows its job.
	frozenWorker limit = "a frozen machine of a plain queue, or without its head, stays until its drain times out"
	// Their slots have to stay, or the budget would let the working machines go one after the other.
	failuresInRollout limit = "failing machines are rented side by side while others with a maximum age still work"
	// A probe only says whether there is a job, and not how many.
	unknownRoom limit = "a busy machine of a queue without a list counts as full"
	// Nobody knows the jobs of that group any more.
	lostScaler limit = "the machines of a group without its scaler stay for as long as any job may take"
	// The job system has a fixed number of names. If the scaler says what to set, the operator does that.
	noFreeName limit = "a stand-in waits for a name while the group is full"
	// Waiting jobs need their places, and Drain still protects the running ones.
	yieldInOutage limit = "a few machines are replaced although only the job system is at fault"
	// A scaler cannot rent a second machine to test the list, and would keep a hung agent for good.
	loneAgent limit = "a false list is believed in a group of one machine"
	// A hang leaves no record, so nothing shows the service why the agent has exited.
	unseenOutage limit = "an exit counts, because a head that hung is back before the service has looked"
	// It may need that time to save its work.
	slowRank limit = "a gang is billed while a healthy rank takes its whole drain to stop"
	// It cannot run meanwhile, and nobody knows how long that will last.
	restingTask limit = "a task gives good machines back while it lacks a rank or its head"
	// It is down or paused, or its store or its provider fails. The bound for machines that end themselves still holds.
	hinderedService limit = "the bill of a task ends later if the service cannot act at the deadline"
	// Its timer is a process on that machine.
	frozenGuest limit = "without the service, a machine stays billed while it is frozen or off"
	// Nothing tells the service that its disk is empty.
	keptOrphan limit = "after a restore, a quorum's member without data can stay until you give it up"
	// The time of its boot may have run out just before it got ready.
	lateBoot limit = "a machine of a cluster is replaced although it has just begun to work"
	// Nothing tells it from an agent that the job system has dismissed, and its probe sees no job.
	dismissedByLie limit = "an idle named agent is replaced during a false list"
)

// The library gets these times to act. Nothing is charged before they have passed.
const (
	// reactionTime is enough for the service to notice something by a list or a check, and
	// to repeat a call that has just failed.
	reactionTime = 5 * time.Minute
	// callLag is how long a call may take from its decision to the provider. With MaxInFlight it is
	// queuedCallLag, because the call may wait behind some that hang.
	callLag, queuedCallLag = 2 * time.Minute, 10 * time.Minute
	// checkTime is how long a dead agent can pass for a working one: three reports and a check.
	checkTime = 4 * time.Minute
	// firstReportTime is how long a new process waits for a machine before its check fails: three reports.
	firstReportTime = 100 * time.Second
	// handoutTime is how long a job may wait beside a free place.
	handoutTime = 2 * time.Minute
	// rentTime is how long a group may lack a machine that could be rented. A scaler reads its queue every ten seconds, and
	// a call that has failed is repeated within a minute. wait_test.go has the few causes that allow more.
	rentTime = reactionTime
	// closedTime is how long an alternative may stay closed after a refusal: 12 minutes, and 3 for the next try. No
	// group may lack a machine for longer than that, whatever the causes.
	closedTime = 15 * time.Minute
	// badBootTime is the most that a machine which never boots may cost a job, with the defaults of a scaler.
	badBootTime = 10 * time.Minute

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
	// longestMissing is how long a gang may lack one rank. It allows for a silent loss, which takes the
	// tolerance and two checks to be noticed, and for the drain of the other ranks.
	longestMissing = 20 * time.Minute
	// longestPartial is how long it may lack any rank. Each of several losses in a row takes the tolerance.
	longestPartial = 2 * longestMissing

	// storeTime is how long a service may take from a report of a success until it has stored that.
	storeTime = 3 * time.Second
	// tieTime is how close two exits may be for either to count as the first.
	tieTime = 70 * time.Millisecond
	// releaseTime is how long a machine may be billed after its work has ended, while the service can reach it and its
	// provider. It allows for a drain of five minutes, and for a call that has to be repeated.
	releaseTime = 10 * time.Minute
	// taskConvergeTime is how long a task may take to get its result without trouble from outside.
	// A frozenTask has frozenTaskTime.
	taskConvergeTime, frozenTaskTime = 4 * time.Hour, 12 * time.Hour
)

// A rareLimit is accepted only in the stories that are known to show it, because a rule for it would also hide faults.
// The flag -story still fails for such a story, and so prints it.
type rareLimit struct {
	tests   []string // without "TestProp_"
	stories []int
	offence offence
	reason  string // begins with a loss, unless the offence is in harmlessOffences
}

// harmlessOffences cost time or money, and neither work nor data.
var harmlessOffences = []offence{partialGang, purposeless, starvation, lostToTrouble, surplusRent}

var rareLimits = []rareLimit{
	{[]string{"MembersWithAnEarlierScript", "ConditionsAreTrue"}, []int{100115}, partialGang,
		"A rank vanishes as it boots. Lists can lag, so that shows only after 16 minutes. Three tries at a quota follow."},
	{[]string{"FailingAgents"}, []int{200259}, purposeless,
		"An agent lingers after its job while those of the new image never connect, so nothing settles the doubt."},
	{[]string{"BlockedJobs"}, []int{100048}, lostToTrouble,
		"A false list meets a network cut, so the silence of the machines seems to prove it. One of them is replaced after its job."},
	{[]string{"BlockedJobs"}, []int{8200004}, lostToTrouble,
		"Jobs lack room during a false list. Beside the idle machine that yields to them, a second goes through the brake."},
	{[]string{"SeveralGroups"}, []int{100094}, surplusRent,
		"A job starts in one group in the very second of a survey, and another group rents a machine for it."},
	{[]string{"Reserve/pool"}, []int{200002}, starvation,
		"Four frozen machines of a full pool each stay for five minutes after their last claim has expired, and those waits add up."},
	{[]string{"Doubts"}, []int{1416889}, starvation,
		"Most machines of a pool freeze, and so do two successors. MaxUnreplaced keeps the others, although one successor has lasted."},
	{[]string{"Doubts"}, []int{1421058}, starvation,
		"A worker hangs while a cut hides most of its quorum. That counts as an outage of the cluster, so it keeps its place for an hour."},
	{[]string{"Images/pool/freezing", "Images/pool/quitting"}, []int{800054}, purposeless,
		"Most machines of a pool hang, which counts as an outage, so one of them stays for over 90 minutes."},
	{[]string{"Images/scaler/hanging"}, []int{800066}, neverHalted,
		string(lateHalt) + ", because its agents hang in waves, and a wave can count as one failure"},
}

// The operator also helps the library before a story has to converge:
//
//   - The spending cap and the maximum age are lifted, because either can keep a group from coming to rest.
//   - A cluster gets a good image. Every half hour, its halts are ended, and the drains that a kill or a restore has lost are repeated.
//   - After a restore, the service is resumed every 20 minutes, and a teardown that finds forgotten machines is repeated.
//   - What the status or a scaler advises is done, such as to remove a forgotten group, or to switch a member on.

// The judge's world is also simpler than the real one, so it says nothing about what lies outside these bounds:
//
//   - A call takes effect when it is sent. If a former leader made a call before it woke up, that call has no effect.
//     A restore voids later backups.
//   - A job takes at most 55 minutes, or 90 under a pool or a scaler, and a network cut at most 45. With a full queue,
//     jobs take one to three minutes, and the only trouble is bad images and deploys.
//   - The job service has one pool of at most eight machines, cuts of up to four and a half hours, and no restore.
//   - The job system runs over phonehome only. If it names its agents, it follows the rules of slurm.Cloud, but is not
//     that code. Each of its jobs then takes one whole machine, and can be requeued.
//   - A queue without a list has no agents that run and do not work, because nothing would show that.
//   - Only the groups of scalers are removed or renamed. If a deploy drops the scaler, the old agents get no new jobs, and
//     the operator waits for the running ones before a teardown, and deletes their registrations.
//   - A quorum has one, three, four or five members, no secrets, and disks that are never full and lose no write. A
//     program lacks the membership of its quorum only while the store knows that group's machines, and no new member joins
//     meanwhile. Members that have joined find each other at new addresses.
//     A machine gets no new address before its user data has run, and no program loses both the store and the membership.
//   - Workers need one head or one quorum of three. They have no reserve and no cap, a story of theirs has no restore, and its
//     spells take at most 15 minutes. A head that restarts in place keeps its registrations.
//   - A task has at most four machines and one head, and its spells take at most 15 minutes. Its store is restored only after
//     its result was kept. A program exits with 0 before it is done only for a checkpoint, after a SIGTERM for one of its ranks.
//     Only a task with a bound has a sidecar with a bad image, or harms its head. No task has outputs or keeps its machines.
//   - Only the stories with doubts have outages of hours in every kind of group, and a store that knows its place. They have one
//     controller, and no manager. A copy gets no report, lives for at most 25 minutes, and its calls have no effect.
//   - Of a scaler's rollout, the judge checks the canary, but not the rest of the budget.

// accepts returns applies, and records that the story has met the limit.
func (w *world) accepts(l limit, applies bool) bool {
	if applies && w.verdict.limits[l] == 0 {
		w.logf("(it is accepted that %s)", l)
		w.verdict.limits[l] = 1
	}
	return applies
}

// rareLimitOf returns the reason for which an offence is accepted in a story of this test, or "".
func rareLimitOf(t *testing.T, story int, o offence) string {
	isThisTest := func(name string) bool { return t.Name() == "TestProp_"+name }
	for _, l := range rareLimits {
		if l.offence == o && slices.Contains(l.stories, story) && slices.ContainsFunc(l.tests, isThisTest) {
			return l.reason
		}
	}
	return ""
}
