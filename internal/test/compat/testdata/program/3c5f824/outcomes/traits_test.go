// This file lists the traits: the ways in which a story can differ from a plain fleet that meets no trouble.

package outcomes

import "slices"

type trait string

// The first trait of a story is the kind of its main group.
const (
	fixedGroup  trait = "fixed"
	poolGroup   trait = "pool"
	scalerGroup trait = "scaler"
	gangGroup   trait = "gang"
)

// These traits describe the provider and its machines.
const (
	slowCreate  trait = "slow-create"  // a create takes up to 45 minutes
	slowBoot    trait = "slow-boot"    // a boot takes up to 45 minutes
	bootReports trait = "boot-reports" // a booting machine reports its progress
	noDrainer   trait = "no-drainer"   // the backend is no Drainer
	longDrain   trait = "long-drain"   // a machine of a fixed group needs up to two hours to hand its data over
	quota       trait = "quota"        // the provider limits the number of machines
)

// These traits describe the jobs.
const (
	shortJobs trait = "short-jobs"
	longJobs  trait = "long-jobs"
	sparse    trait = "sparse"  // one job at a time, with long pauses
	bursts    trait = "bursts"  // many jobs at once, with long pauses
	backlog   trait = "backlog" // more jobs than the group has room for
)

// These traits describe the user's settings and program.
const (
	tiny         trait = "tiny"  // one or two machines
	large        trait = "large" // up to 50 machines
	singleUse    trait = "single-use"
	places       trait = "places" // several jobs on a machine
	warm         trait = "warm"
	tolerance    trait = "tolerance"    // ready machines are checked
	besideFixed  trait = "beside-fixed" // a second group, the neighbor, has as many jobs
	besidePool   trait = "beside-pool"
	besideScaler trait = "beside-scaler"
	spendingCap  trait = "cap"
	surge        trait = "surge"
	haltAfter    trait = "halt-after"  // with a Surge
	unavailable  trait = "unavailable" // a rollout may take machines down before their successors are up
	timeouts     trait = "timeouts"    // each group has a RetryPolicy of its own
	ownScript    trait = "own-script"  // a scaler's machines do not start through agents.Boot
	configReused trait = "config-reused"
	restarts     trait = "restarts"
	runInBursts  trait = "run-in-bursts" // Run is called for up to a minute, every few minutes
)

// These traits describe what is deployed to the main group.
const (
	deploys     trait = "deploys" // up to three good versions
	imageNoBoot trait = "image-no-boot"
	imageFlaky  trait = "image-flaky" // two boots in three fail
	imageDies   trait = "image-dies"  // its agents exit after some minutes
	imageHangs  trait = "image-hangs" // its agents go offline after some minutes, but keep running
	atStart     trait = "at-start"    // with image-dies, they exit before they can get a job
	newType     trait = "new-type"    // a deploy, good or bad, changes the instance type and not the image
)

// These traits describe trouble.
const (
	duds       trait = "duds"    // some machines never boot
	crashes    trait = "crashes" // a working machine vanishes
	hangs      trait = "hangs"   // several agents go offline at once, but keep running
	networkCut trait = "cut"     // the service cannot reach the machines
	apiDown    trait = "api-down"
	soldOut    trait = "sold-out"
	systemDown trait = "system-down" // a scaler cannot reach its job system
)

// These traits keep the machines of a scaler from doing a job, for ten minutes to four hours.
const (
	agentsFail  trait = "agents-fail"  // each new agent exits at once, whatever its version
	blockedJobs trait = "blocked-jobs" // further jobs are queued that no agent gets
	unfitJobs   trait = "unfit-jobs"   // likewise, and the job system says that the agents have no room for them
	poisonJob   trait = "poison-job"   // a further job ends each agent that runs it, until it is canceled
)

// These traits keep a gang from working for some time. A gang takes one of them, or none.
const (
	shortRefusal trait = "short-refusal" // the provider lacks its last machine for about 10 minutes
	longRefusal  trait = "long-refusal"  // likewise for about 6 hours
	lateRank     trait = "late-rank"     // one rank boots in the last minute of a BootstrapTimeout of 4 minutes to 3 hours
	headAway     trait = "head-away"     // the group that it needs gets no machine for half an hour to 3 hours
	badRank      trait = "bad-rank"      // an image is deployed whose command exits at once, but only on one rank
)

// gangTraits are in no choice, so only families.txt has gangs. Most other traits would mean nothing to them.
var gangTraits = []trait{gangGroup, shortRefusal, longRefusal, lateRank, headAway, badRank}

// A choice gives a story at most one of its traits. A trait that is listed twice is twice as likely.
type choice struct {
	name   string  // selects the random numbers, so that a change of one choice leaves the others alone
	chance float64 // that a story takes any of the traits
	traits []trait
}

var kinds = []trait{fixedGroup, poolGroup, scalerGroup, gangGroup}

var choices = []choice{
	{"kind", 1, []trait{fixedGroup, poolGroup, poolGroup, scalerGroup, scalerGroup}},
	{"create", .12, []trait{slowCreate}},
	{"boot", .35, []trait{slowBoot}},
	{"reports", .2, []trait{bootReports}},
	{"drain", .45, []trait{noDrainer, longDrain, longDrain}},
	{"job length", .3, []trait{shortJobs, longJobs}},
	{"load", .7, []trait{sparse, bursts, backlog}},
	{"size", .35, []trait{tiny, tiny, large}},
	{"use", .5, []trait{singleUse, singleUse, places}},
	{"warm", .2, []trait{warm}},
	{"health", .4, []trait{tolerance}},
	{"neighbor", .3, []trait{besideFixed, besidePool, besidePool, besideScaler}},
	{"limit", .25, []trait{spendingCap, spendingCap, quota}},
	{"rollout", .7, []trait{surge, haltAfter, haltAfter, haltAfter}},
	{"budget", .2, []trait{unavailable}},
	{"deploy", .6, []trait{deploys, deploys, deploys, imageNoBoot, imageFlaky, imageDies, imageHangs}},
	{"time of death", .3, []trait{atStart}},
	{"deployed field", .25, []trait{newType}},
	{"process", .45, []trait{restarts, restarts, runInBursts}},
	{"timeouts", .15, []trait{timeouts}},
	{"script", .03, []trait{ownScript}},
	{"config", .06, []trait{configReused}},
	{"trouble", .6, []trait{duds, duds, crashes, hangs, hangs, networkCut, apiDown, soldOut, systemDown}},
	{"futility", .2, []trait{agentsFail, blockedJobs, unfitJobs, poisonJob}},
}

func (t trait) exists() bool {
	return slices.Contains(gangTraits, t) || slices.ContainsFunc(choices, func(c choice) bool { return slices.Contains(c.traits, t) })
}
