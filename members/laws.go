// This file has the laws, which say what this package promises. The code and the tests cite them by their numbers.
//
//	any group  M1   The list              who is in it, and who is up
//	           M2   Without the service   nothing stops
//	           M3   Needs                 a command waits for its head, and follows it to a new address
//	           M4   Health                a machine answers only for its own faults
//	           M5   Exits                 a command starts again, until its machine is to blame
//	           M9   Waits                 none is silent
//	           M11  Reboots               a command starts again
//	           M13  The order of going    a needed group goes last
//	           M19  Planned changes       they wait for the work that they would end
//	           M20  Programs              a change restarts commands, and costs no machine
//	a quorum   M6   Founding and joining  only the first machines create a database
//	           M7   Turns                 members leave one at a time
//	           M12  Handing over          a member passes its data on before it stops
//	           M10  Accidents             none erases the disks
//	           M16  The way back          forgotten members return to their slots
//	           M17  Stages                each step that cannot be undone has its own check
//	           M18  A machine's word      a report outranks a list, and a reboot the record
//	a gang     M8   Rounds and renting    all ranks run and are rented, or none
//	           M15  Blame                 only the machine at fault is replaced
//	a task     M14  The end               a task ends, and stays ended
//	           M21  The deadline          its machines keep it without the service
//
// Most laws name traces. Those are short stories in the directory testdata/traces, which a test plays.
//
// # M1: The list
//
// A machine cannot know the addresses of machines that are rented later. So the service sends it a list, which becomes
// its variables and its file members.
//
//   - The list has the groups that the machine needs. It has the own group too if that is a quorum or a gang, or needs itself.
//   - A machine is up while its last check has passed and is at most 12 seconds old; see also [Group.SkipReports].
//   - That holds even if the machine is outdated, or waits for its turn to leave.
//   - A machine stays in the variable of its group until the controller suspects it, so one failed check restarts nothing.
//   - The list is built once a second, and sent when it has changed.
//   - A new machine of a listed group starts only once its provider lists its address. Without an address it fails at
//     the EndpointTimeout.
//
// # M2: Without the service
//
// An outage of the service must not become an outage of the cluster.
//
//   - Without an answer of the service, no command stops, except at the deadline of a task (M21).
//   - The silence of all machines takes none out of a list before the controller suspects it. After a cut, a freeze or a
//     restart of the service, each has 17 seconds to report again.
//   - A command that exits starts again, unless it belongs to a gang or a task.
//   - The service gives no answer while it seems to run on an old copy of its store, because its list could be wrong.
//
// # M3: Needs
//
// A command reads the addresses once, at its start, and a restart ends its work. So it is restarted only when its
// addresses are of no more use. For example, one more broker restarts nothing, and a new head restarts each worker once.
//
//   - A command starts once each needed group has a member up.
//   - It is restarted only if none of the addresses that it got for a group is up, and another address is.
//   - With a change command, it is never restarted for new addresses.
//   - A restart is SIGTERM, and after 2 minutes SIGKILL. It ends all that the command has started, or before edition 3
//     its process group.
//   - The working members of a quorum restart one at a time. Each waits until no other member has the turn to leave,
//     every slot is filled, and all others have been healthy for as long as M7 asks.
//
// Trace: new-head.txt.
//
// # M4: Health
//
// A machine whose command stays unhealthy is replaced. But a worker cannot be healthy without its head, and a new machine
// would not cure that, so a machine that waits for others is excused.
//
//   - Three failed health checks in a row make a node suspected. At most one check counts in 5 seconds.
//   - With [Group.RestartUnhealthy], its command is restarted at the end of the tolerance, even in a seeming outage. The
//     machine is then replaced only after a second tolerance.
//   - While a needed group has no member up, or a gang is incomplete, the node is unproven instead of suspected. It is
//     not up, is not replaced, and does not count towards an outage.
//   - A new machine that has waited for 10 minutes becomes ready, so that its boot does not time out. It does so sooner
//     once the wait has taken about half of the time that its BootstrapTimeout had left at its first report.
//   - Its command then has the BootstrapTimeout of its group to pass a first check, and at least 30 minutes.
//
// # M5: Exits
//
// A restart cures most exits. If a command keeps exiting, its machine or its image is probably bad.
//
//   - A command that exits is restarted after 5 seconds, and from then on after 15.
//   - A rank starts again at once if its command has not ended in the last 30 minutes.
//   - The third exit in 30 minutes fails the node, which counts towards the halt of a rollout. Gangs and tasks have M15 instead.
//   - That verdict is dropped if a needed group goes down, because workers also exit when their head dies.
//
// Such an excuse takes time to show, so the verdict waits:
//
//	a quorum without needs                            42 seconds, which is enough to see a lost majority
//	a group with RestartUnhealthy and without needs   not at all
//	any other group                                   2 minutes
//
// Trace: excused-exits.txt.
//
// # M9: Waits
//
// Many laws prefer waiting to losing data, and a wait that nobody knows of may last for ever. So no wait is silent:
//
//   - [Concerns] has it at once, and each error of the keeper too.
//   - After 30 seconds it is logged, if only a person can end it.
//   - After 10 minutes it is reported as [provisioning.EventTenantFailed].
//
// # M11: Reboots
//
// A machine keeps its disk in a reboot, so it goes on where it was.
//
//   - It starts its command again, with SWACTOR_FOUNDING=0.
//   - It needs the service for that only if it has secrets, or belongs to a gang or a task.
//   - The reboot of a rank ends the round.
//
// Trace: power-cut.txt.
//
// # M13: The order of going
//
// Suppose that a teardown begins while a worker runs a job, whose result has to reach the broker. So the broker goes
// last. These rules are for a needed group that goes altogether, by a teardown, a removal or a count of 0:
//
//   - It stays up until the groups that need it and go too have ended their drains. So their DrainTimeouts limit the wait.
//   - A scaler that needs it gives its machines back, and has 5 minutes for one try to deregister them.
//   - It does not wait for a fixed group that stays, such as a retained quorum.
//   - If it has failed its checks for its tolerance, or has been silent for an hour, a scaler ends its agents with
//     SIGTERM, without asking the job system.
//
// A head that still waits comes back if the change is undone. Trace: teardown.txt.
//
// # M19: Planned changes
//
// A rollout, an age or a drain can wait, and the work that it would end may have taken hours. So in edition 3:
//
//   - A machine of a head or a sidecar first waits until the tasks that need it are over. The scalers that need it then
//     give their machines back after their jobs, as in M13.
//   - It stays up meanwhile, and comes back if the change is undone. [Retry] undoes a drain.
//   - A member of a quorum waits for the drains of the scaled workers that know no other member.
//   - A fault, a notice and [provisioning.Controller.Lost] do not wait. Neither does a machine that is down for as long as in M13.
//   - A task has no maximum age, does not return to a better alternative, and has no fallback, so its rollout never halts.
//
// # M20: Programs
//
// One changed flag is not worth a disk. So a [Program] is no part of the spec, and machines fetch it from the keeper.
//
//   - The store has a program before any machine does. A machine fetches only those of its own group, while its old command
//     runs on. After a reboot it starts from its disk.
//   - An installation touches only the paths that differ. What the machine has written there is moved aside, and never deleted.
//   - The hooks change at once, with their own copy of the files. A new health check counts once it has passed on the machine.
//   - Commands that keep exiting or have never worked restart first. Then comes one machine, and then MaxUnavailable at a
//     time, each once the last are steady as in M7. A quorum takes turns, and a gang ends its round.
//   - A batch waits for the end of a pause, for the programs of the needed groups, and for the work of M19.
//   - A change is on trial until most machines have been healthy with it for 30 minutes, and a first program until one is
//     steady. Meanwhile M4, M5 and M15 replace no machine that reports, also in the groups that need a changed one. Where
//     they would, the program has failed: it reaches no further machine, and a person is called.
//   - A new machine gets the wanted program, or the last good one if that has failed. A machine with an old image keeps its
//     command, unless it is in a quorum and a change has broken it. A new image that never comes up still halts its rollout.
//   - Nothing goes back by itself. A machine with a program that the store does not know holds all changes until [ConfirmProgram].
//   - Each try of a task delivers its outputs, and is done only then. A drain waits for that, unless the machine has been
//     silent for its tolerance.
//
// # M6: Founding and joining
//
// A new machine that created an empty database beside the real one would split the cluster, or replace its data. So only
// the first machines of a group are founders, which get SWACTOR_FOUNDING=1.
//
//   - The founders of a quorum start together, once the store has their list.
//   - Later members start one by one. Each waits until all healthy members have applied a list that has it, which means
//     that their change commands have succeeded.
//   - The store remembers that a group has been up, so even after the loss of all its machines no successor founds.
//   - It forgets that only once the group has no slot and no machine left, as after a count of 0. A retained quorum
//     that the shape merely lacks is not forgotten before edition 3.
//   - No machine founds while its group has an orphan, which may have the data.
//   - No machine founds after the store was found to be older than the machines.
//
// Trace: founders.txt.
//
// # M7: Turns
//
// A quorum of three survives the absence of one member, but not of two. So its members leave in turn, for every reason
// that drains a node, and each only while the others can do without it.
//
// A member is steady if it has applied the present list, and has been healthy without a break for 30 seconds, or for
// MinReadySeconds if that is longer. A report counts for 12 seconds. What a machine waits for depends on its state:
//
//	a member                                   every slot is filled, and all other members are steady
//	a member that is unhealthy for 2 minutes   the steady members are a majority
//	a member that has never been healthy       nothing, unless it is silent or a founder
//	a founder, if the group has never been up  it has reported for 2 minutes since its start
//	an orphan                                  all members are steady, and one of them is older than the orphan
//
// For example, two members of five hang. If each waited for all others, both would wait for ever. After 2 minutes the
// other three are enough, and the two go one after the other. But if two of four hang, both stay.
//
//   - No member that may have data goes unless the steady others are a majority of the group.
//   - No working member leaves before a member whose command keeps exiting.
//   - The turn is stored, and judged anew after a restart of the service.
//   - A member that still works gives its turn back if another member fails before the SIGTERM.
//   - A count of 0 and a teardown take no turns. They erase the data at once, unless M13 makes them wait.
//   - In edition 3, a count of 0 erases nothing. The members run on until a person gives each of them up.
//   - An unhealthy machine gets 2 minutes to stop, and not a whole drain. That also holds in a gang, a task and a needed group.
//
// Traces: rollout.txt, sick-member.txt, no-majority-left.txt, death-in-a-turn.txt and restart-in-a-turn.txt.
//
// # M12: Handing over
//
// A shard may have data that no other member has, so a turn alone does not make its end safe. With a [Group.Leave]:
//
//   - A member gets SIGTERM only after that command has succeeded in its turn.
//   - The success is stored with the turn.
//   - It is forgotten if the member has to give the turn back.
//   - A member that the store has forgotten gets no turn, so it stays until it is taken back (M16) or given up.
//
// Trace: failed-handover.txt.
//
// # M10: Accidents
//
// A quorum is [provisioning.ControllerConfig.Stateful], so the controller asks the keeper before it ends a machine
// for any reason. Suppose that a power cut hits three members, and that two are switched on again after an hour.
// All three disks stay for that hour. The two come back, and the third then has its whole tolerance, by default
// 10 minutes, before it is replaced.
//
//   - Off, silent and failing are one suspicion with one clock, the tolerance of the group. Only a passing check ends it.
//   - The clock is stored, and stands still without a majority.
//   - A member that recovers before its turn stays, unless it has failed for its exits.
//   - In edition 3, a member that has served has its tolerance after its third exit too, unless its spec can still halt.
//   - A pause keeps a member whose time is over.
//   - A quorum of one or two can spare no member. A machine goes only by [provisioning.Controller.Lost],
//     with its whole group (M7), or if it has never been healthy.
//
// Without a majority nobody is blamed, because a database cannot be healthy then:
//
//   - A member that fails its checks is unproven.
//   - Exits do not count, once the majority has been lost for 30 seconds.
//   - Even a successor that still copies keeps its machine.
//   - The majority is never repaired by force. No machine is switched on either, because a person may have stopped it.
//   - The disks stay, and are billed, until a person acts.
//
// Traces: power-cut.txt and no-majority-left.txt.
//
// # M16: The way back
//
// Suppose that the store is restored from before a rollout. It names three machines that are gone, and the database runs on
// three others. New members could never join those, so the quorum takes its forgotten machines back into their slots.
//
//   - A machine returns at once if it is newer than the record of its slot, and the list lacks the machine of that record.
//   - Before edition 3 it does so only if it would otherwise stay an orphan for good; see M7 and M12.
//   - Such an orphan also takes the place of an empty successor, which is destroyed. It does not if any later machine of
//     the group may have data, because that may be another database.
//   - If a slot has several forgotten machines, none of the group returns until a person has given up all but one.
//   - A machine that has returned never counts as empty. It is presumed to have the desired spec, and does not prove that spec.
//   - While it lacks its address, all members keep their lists, and nobody joins.
//   - The orphans of other groups stay while their successors wait for a needed group.
//
// # M17: Stages
//
// A member may take hours to leave, and the others may fail meanwhile. So each step that cannot be undone has its own check:
//
//	stage             next step          it needs
//	awaits its users  none               M13
//	awaits its turn   the leave command  M7, and no leave command of another member may still run
//	hands over        SIGTERM            the same, and M12
//	stops             SIGKILL            the others have a majority of the disks, and report
//	is stopped        the destroy        the same, before each try
//
// A member that has had SIGTERM and has to stay calls for a person, and starts again after a reboot.
//
// # M18: A machine's word
//
//   - A member that reports is not gone, whatever the lists of its provider say.
//   - After a reboot its address is looked up again, as in any listed group, and an earlier SIGTERM no longer counts.
//     Each later process looks it up once more, because its store may be a backup. Until a look-up has succeeded, no
//     machine that needs the group is restarted or replaced for failed checks.
//
// # M8: Rounds
//
// The ranks of a gang connect to each other at their start, so none can start again alone. They run in rounds, and a
// round is one run of the commands of all ranks.
//
//   - A round begins when all ranks report, and none still runs an older round.
//   - An exit, a reboot, a rank that leaves or a new count ends it for all.
//   - So does a hang: a rank that has failed its checks for the tolerance of its group.
//   - Until its first good check of the round, a rank has the BootstrapTimeout in place of the tolerance, and at least 30 minutes.
//   - In edition 3, a rank that is silent for 2 minutes while others report is replaced at once if its provider calls it lost.
//   - When a round ends, the ranks that stay get SIGTERM, and go on reporting.
//   - After [Group.StopTimeout], by default 2 minutes, they get SIGKILL, with a line in the log of the machine.
//   - A rank gets at most 2 minutes if it was failing its checks, or once it has failed them for the tolerance.
//
// Trace: preempted-rank.txt.
//
// # M8: Renting a gang
//
// Seven of eight machines cost money and do nothing. So a gang that has been incomplete for too long gives all its
// machines back, with their disks, and tries again. That way it costs less than if it ran. The less is known about the
// reason, the longer it waits:
//
//	a machine is refused for capacity, a quota, the cap or its spec   90 seconds
//	a machine is refused without a cause                              5 minutes
//	new machines fail before the gang has worked with them            until they outnumber its ranks, and are at least 4
//	anything else, such as a head that never works                    110 minutes since a rank has last booted
//
// The 110 minutes are two tolerances and three boots of the gang or of a group that it needs, whichever takes longest.
// A boot counts as its BootstrapTimeout, and as at least 30 minutes. That clock stands still during a pause, a drain, and
// a create that is slow or has no known result. It also does while all ranks may be working, as behind a network cut.
//
//   - The gang tries each alternative once, and then rests. Its sidecar goes meanwhile.
//   - The rest doubles from 5 minutes to an hour.
//   - It stays at 5 minutes if the tries have rented nothing, or if spot machines are merely sold out.
//   - With [Group.BilledPer], the gang rests after each try that has rented a machine, and the rest grows to two periods,
//     even on a spot market.
//   - After tries that have cost more than one period, and more than half an hour of the running gang, it rests until
//     they have cost two thirds of what the running gang would have. For example, after tries that took one hour and
//     cost as much as two hours of the gang, it rests for two hours.
//   - No rest is longer than [Group.MaxRest], if that is set.
//   - A gang that has waited in vain for a needed group rents again only once that group is up, unless that is a sidecar.
//   - The wait and the rest are stored. [Retry], [EndRest] and a new spec, size or spending cap end them.
//   - One gang gathers at a time, but the others wait for it for at most 10 minutes.
//
// Trace: refused-gang.txt.
//
// # M15: Blame
//
// When a round fails, only the machine at fault is replaced. Suppose that one of eight ranks has a bad GPU. It crashes,
// and the other seven exit with errors a moment later. That rank gets a strike, and after the third such round its
// machine goes.
//
//   - A round is judged once all its ranks have reported that they no longer run.
//   - Nobody is blamed if a machine has left or rebooted, or if a needed group goes down. With needs, a machine fails
//     only 2 minutes later, so that this can show.
//   - Otherwise the rank that has failed first gets a strike. Machines time their exits to 10 ms.
//   - Among exits within 50 ms, a status that stands alone decides, such as one 137 beside three times 1. Without such
//     a status, nobody gets a strike.
//   - Hangs, and exits under the script of an earlier release, are known only to within a report. Among such exits, the
//     first to report gets the strike if no status stands alone.
//   - A share gets a strike for each failure, unless most shares have failed.
//   - There is no strike for status 0, for the launcher of a [Task.Leader] that fails alone, or in a task of one machine.
//
// These rules tell a bad machine from a bad program:
//
//   - A rank with a strike starts last. A program that fails everywhere then fails first on another machine, while a bad
//     machine stays the first.
//   - The strikes of a rank end when a round fails without it.
//   - All strikes end when the gang has worked for 30 minutes, with a new spec, and with a restart of the service.
//   - The earlier strikes end once more than half of the ranks have one, or more than an eighth if all ranks exit.
//   - The third strike fails the machine, and so does the first for a hang. In a gang that is a task with fewer than three
//     restarts, the second does.
//   - If the successor fails too, the program is at fault, and the slot keeps that machine.
//
// If no machine stands out in a gang that is no task, the machines stay, and an error says so. All fail only in two cases:
//
//   - Their spec can still halt, and they have had three such rounds or one hang. Only failed machines halt a rollout.
//   - Such rounds have gone on for six hours, so the disks may be full.
//
// Traces: bad-machine.txt, bug-on-all-ranks.txt and preempted-rank.txt.
//
// # M14: The end
//
// A group with a [Task] runs one job. Suppose that eight spot machines train a model for a night. Two of them are
// taken, and each time the gang waits for a successor and starts again. In the morning all ranks exit with 0. The keeper
// stores that, and then gives the machines back. [ResultOf] has the result.
//
//   - An exit with status 0 is final.
//   - But it is no success after a rank has left or while its machine drains, because programs save a checkpoint and exit so.
//     A share's exit from before its drain counts even if it is heard later, unless its provider has given notice.
//   - A success before [Task.MaxDuration] counts too. The keeper listens for up to 5 minutes for silent machines that may have one.
//   - With [Task.Leader], only the command of slot 0 decides.
//   - A rank that is done early keeps its machine, because a later failure restarts all ranks. The loss or the reboot of
//     that machine does not end the round.
//   - Without a Membership, each slot is a share: number SWACTOR_INDEX of SWACTOR_COUNT. It restarts alone, and its
//     machine goes when it is done.
//   - A machine goes only once the store has the reason. So a crash at any moment neither repeats what was stored as done,
//     nor leaves a machine billed.
//   - A [Group.Sidecar] has machines while a group that needs it has or wants some. So it goes after its tasks, and during
//     the rest of their gang. It stays for a group that is no task.
//
// A task that cannot succeed must not be billed for ever:
//
//   - Only a failure of the command costs a restart. A machine that is lost, drained or rebooted costs none.
//   - A failure is excused if a machine of a needed group has left or rebooted in that try. While such a group is silent, the
//     verdict waits. Before edition 3, any outage of that group is an excuse, even if the job has caused it.
//   - In edition 3, a restart waits for a tenth of the time for which the run has worked, and at most 5 minutes.
//   - A share that fails for good fails the task, but only after the others have ended.
//   - Shares that have waited for a needed group for the BootstrapTimeout, and at least 30 minutes, give their machines
//     back until it is up.
//   - A program may crash its machine, so five lost tries in a row fail the gang or the share. A try is lost if its machine
//     reboots, hangs or ends its script. Such a share ends the whole task if all others have been silent for their tolerance.
//   - An on-demand machine that is off or gone may have been taken too, so it takes twelve of those. It takes twenty spot
//     machines that end without a notice, each less than 10 minutes after its command has started.
//   - These counts are reset when the command fails, when the provider gives notice, when a spot machine ends after
//     those 10 minutes, and when a machine that still reports is drained.
//   - A task fails after HaltAfter machines if none has come up, or if the provider keeps calling each of its specs invalid.
//     In edition 3, the same goes for its sidecar, and a sidecar whose [Program] never works fails it too.
//   - It fails if its rollout halts and the fallback has other work, because that would run the last job.
//   - But accidents halt a rollout too. So a run that has worked outlasts two such halts, and goes on with new machines.
//
// A task that has ended stays ended:
//
//   - It runs again only with another [Task.Version], or by [Retry].
//   - Its result outlasts a count of 0, and the removal of its group.
//   - Without a [Program], each run gets new machines. But a group that becomes a task keeps its machines if they do the same work.
//   - [Cancel] or a new version ends the run that is under way. So does a new count of shares.
//   - Nothing outside the version is rolled into a task. A new zone, price or health command, for example, reaches only
//     machines that are not ready yet, and their successors.
//
// Trace: task.txt.
//
// # M21: The deadline
//
// The service of a task may run on a laptop that never wakes up. So in edition 3, the machines keep [Task.MaxDuration] too.
//
//   - Each answer says how much time is left. After that time nothing starts, an exit is no result, and the command is stopped.
//   - Where a machine can end its own bill, its user data starts a timer; see [provisioning.CreateLeaseRequest.EndAfter]. That
//     runs out an hour after the deadline and the StopTimeout. It counts while the machine is on, and outlasts a reboot.
//   - Each answer renews the timer, and leaves a busy machine at least ten minutes. So does a delivery that advances.
//   - Once the result and the outputs are stored, the timer is the rest of [Task.KeepFor]; see [Result.EndsItself].
//   - A result or outputs that have not arrived end with the machine. The task then fails with "result unknown", and
//     runs again only as M14 says.
//   - A sidecar that only such tasks need ends with the last of them. No other machine gets a timer.
//   - An answer switches the timer off once its reason is gone. A group that is no longer a task or a sidecar also gets new machines.
//   - The providers for EC2, Compute Engine and vast.ai start timers. A frozen machine stays billed, and so do the disks
//     at Compute Engine, all machines at other providers, and those that were rented before the task had a deadline.

package members
