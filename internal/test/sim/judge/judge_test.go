//go:build proof

// Package judge runs a service through random trouble, and judges the library only by
// what the provider and the jobs saw. It uses the public API, and reads from the library only
// what an operator would see. limits_test.go lists what it lets pass.
//
// A new kind of trouble is one entry in incidents. To see the shortest form of a story that fails, with its log, name its
// test and run
//
//	go test -tags proof ./internal/test/sim/judge -run JobService -story N
//
// This plays 300 stories of all kinds on a new seed:
//
//	go test -tags proof ./internal/test/sim/judge -run EveryKind -verify -verify.seed N -timeout 1h
//
// # What fails
//
// The judge asks two things of a story, and counts an offence if one of them does not hold:
//
//   - Safety. No job, disk, write or machine is lost, no bound that the user has set is exceeded, and no condition is untrue,
//     apart from the limits.
//   - Rest. Once the faults stop, all groups reach their desired state within two days, or the service names what a person has to do
//     (rest_test.go).
//
// Delay and cost fail no single story. The stories of a test have four kinds of bound together, and each test rejects one that
// could never fail:
//
//   - A total says how long the fixed stories of the short form wait, and what they cost (totals_test.go).
//   - A minimum demands that enough stories reach each kind of trouble, or that enough work gets done (minimums_test.go).
//   - A ceiling limits how many stories meet a limit, miss a bad image, or halt a good one (ceilings_test.go).
//   - A known result takes the place of the ceilings of losses in the short form (fixed_test.go). With -stories, -from or
//     -verify.seed, the short form plays other stories, and the ceilings apply to them.
//
// With -verify -v, a test prints each of its figures beside its bound. To compare two versions of the library on more stories
// than the short form has, run this with each:
//
//	go test -tags proof ./internal/test/sim/judge -run FailingAgents -v -verify -stories 100
//
// # Clusters and tasks
//
// The machines of a cluster keep their disks when they reboot or are off. Their operator switches them on, and gives one up
// as a last resort, but only when the service calls for a person. So a quorum that is stuck without saying so fails its
// story too. Some safeguards matter in few random stories, and the short form reaches those by drills, which are stories
// that are written down.
//
// The store of a story may be lost or put back, and its program may forget that a group is a quorum. The service may destroy
// no disk with a shard, and a database that still has a majority of its disks has to serve again.
//
// A quorum with switchover is a primary with standbys, and a client writes to it all the time. There may never be two primaries,
// and no write may be lost while a disk has it.
//
// Some clusters have programs, which their operator changes, breaks and corrects. The fault of a program is no reason to end a
// machine, and a restart has to leave a majority. No machine may get an earlier program unasked, and in the end all need the wanted one.
//
// Where scaled workers need a head, the job system lives on that head, and a worker reaches it only at the addresses that it
// was started with. A job counts as killed if a teardown, a removal, a count of 0 or a planned change ends its head.
//
// A task is judged by what its programs did and by the result that its user reads. It "ran again" if it started after the
// service had learned of its success. Its result is "wrong" if it lacks the work or a cause, changes, or never comes. A
// machine "outlasts" it if it is still billed when the result says that none is. A run with a MaxDuration also has to stay
// within the machine-hours that provisiond's plan prints. If its machines have timers, that includes a service that ends for good.
//
// # Doubts
//
// One test adds the service's own trouble to the stories of the others. While the service hears no machine, it may destroy none
// merely for its silence. A copy of its store may make no call that changes anything. After a move or a restore, its operator
// ends a hold only when the status asks for that, and the story still has to converge.
//
// # Coincidences
//
// One test adds accidents that do harm only together, such as a deploy while a machine is suspected, or a silence while the token is
// wrong. After a restore that it can notice, the service may use no attempt again, and end no job whose claim the backup lacks.
//
// # Managers
//
// One test runs the stories of clusters and tasks under a clusters.Manager. Other customers share its store, its backend and its
// handler, and come, change and leave meanwhile. None of them may lose a machine or a disk, and each has to come to rest. After
// the last deletion, no machine and no record of a cluster may be left.
//
// Another test gives that manager all four hooks, which fail, are not done, hang and panic, and whose creates may take effect
// minutes later. Its store has a lease, and is also copied, moved and restored. Nothing that Ensure has made may outlast its
// cluster or go while that lives, and no cluster with machines may get a second key. A machine needs a successful Ensure before its
// create, and a healthy one needs the consent of Drain, or its deadline, before it is stopped. No hook may run on a copy, or on a
// marked backup before Resume.
package judge

import (
	"cmp"
	"flag"
	"io"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning/internal/test/verify"
)

var (
	onlyStory  = flag.Int("story", 0, "play only this story, and shrink it if it fails")
	storyCount = flag.Int("stories", 0, "play so many stories in each test")
	firstStory = flag.Int("from", 0, "begin with this story instead of the first one of the seed")
	stopAfter  = flag.Int("failures", 0, "stop after so many stories with an offence")
	shrinks    = flag.Bool("shrink", true, "with -story: leave out the steps that the offence does not need")
	logs       = flag.Bool("log", false, "print the log of each story with an offence; with -story and -v, even if it has none")
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard) // a reserve logs each stop and start, and a story has its own log
	os.Exit(m.Run())
}

func TestProp_G16NoWorkIsKilled(t *testing.T) {
	played := judge(t, groupStories, length{full: 1000, short: 100})
	played.hasIncidents(moreThanOneIn(10), groupIncidents)
	played.atLeast("jobs", played.seen["job"], perStory(20))
	played.atLeast("turns in a budget", played.seen["turn"], perStory(1))
	played.atLeast("turns for old age", played.seen["old age"], oneIn(10))
	played.atLeast("returns to a better alternative", played.seen["return"], oneIn(10))
}

func TestProp_G16OverPhonehome(t *testing.T) {
	played := judge(t, homeStories, length{full: 1000, short: 15})
	played.hasIncidents(oneIn(20), groupIncidents)
	played.atLeast("jobs", played.seen["job"], perStory(20))
	played.atLeast("jobs that began before their agent was ready", played.seen["job before ready"], perStory(1))
	played.atLeast("such jobs whose node left before it was ready", played.seen["drain of a job before ready"], oneIn(5))
}

func TestProp_JobService(t *testing.T) {
	played := judge(t, poolStories, length{full: 1000, short: 30})
	played.hasIncidents(oneIn(20), poolIncidents)
	played.atLeast("jobs", played.seen["job"], perStory(30))
	played.atLeast("busy machines that had their turn", played.seen["turn"], oneIn(2))
	played.hasCases(oneIn(30), "canceled job", "lost job", "expired job", "resumed claim", "agent that exits",
		"shared machine", "used-up machine", "scale to zero", "end of a paid hour", "minute at the cap", "silence that a warm machine outlasted")
	verify.Note(t, "good images set in a group with HaltAfter", played.seen["good image that can halt"])
	verify.Note(t, "those of them with a new machine behind a cut", played.seen["good image in a cut"])
	verify.Note(t, "those of them that were halted", played.seen["halt by a cut"])
	verify.Note(t, "good images halted by other bad luck", played.seen["halt by other bad luck"])
}

// TestProp_EveryKind takes the kinds of story in turn. It has no short form, because each kind has its own.
func TestProp_EveryKind(t *testing.T) {
	if playsFixedStories() && *onlyStory == 0 {
		t.Skip("it runs with -verify, -verify.seed or -stories")
	}
	judge(t, everyKind{}, length{full: 300, short: 300}).hasWaits()
}

// A source has a story for each number.
type source interface{ Example(number ...int) story }

// judge plays stories, and demands that none has an offence. It returns what they have shown together.
func judge(t *testing.T, stories source, size length) sample {
	if *onlyStory != 0 {
		explain(t, stories.Example(*onlyStory))
		t.Skip("the story has no offence")
	}
	runs := cmp.Or(*storyCount, verify.Target(size.full, size.short))
	total := newVerdict()
	played := sample{t: t, length: size, runs: runs, seen: total.seen}
	test := strings.TrimPrefix(t.Name(), "TestProp_")
	played.checkCeilings(measured[test])
	var known results
	if playsFixedStories() {
		known = knownResults[test]
		known.check(t, runs)
	}
	var all []story
	var spent []totals
	offenders := 0
	for _, number := range storyNumbers(known, runs) {
		s := stories.Example(number)
		v := playNumbered(t, s, number)
		all, spent = append(all, s), append(spent, v.spent)
		total.add(v)
		if playsFixedStories() {
			known.judgeResult(t, number, v.limits)
		}
		if offenders += min(1, len(v.counts)); offenders > 0 && offenders == *stopAfter {
			t.Fatalf("%d of the first %d stories have an offence", offenders, len(all))
		}
	}
	verify.Note(t, "runs", runs)
	verify.Exactly(t, "runs with an offence", offenders, 0)
	verify.Note(t, "totals", totalsOf(spent))
	played.atLeast("runs whose deploys change another field than the image", runs-total.seen[specFields[0].incident()], oneIn(4))
	switch {
	case !playsFixedStories():
		played.judgeLimits(measured[test], total.limits)
	case *updates:
		recordTotals(t, test, all, totalsOf(spent))
	default:
		readRecords(t)[test].judge(t, digestOf(all), totalsOf(spent))
	}
	return played
}

// playNumbered plays one of many stories, and prints its offences. With -log, it then prints the story and its log too.
func playNumbered(t *testing.T, s story, number int) verdict {
	var log strings.Builder
	var to io.Writer
	if *logs {
		to = &log
	}
	v := play(t, s, to)
	for _, o := range slices.Sorted(maps.Keys(v.counts)) {
		t.Logf("-story %d: %s: %s", number, o, v.first[o])
	}
	if *logs && len(v.counts) > 0 {
		t.Logf("log of %d:\n%v\n%s", number, s, &log)
	}
	if v.seen[imageUnderTest] > 0 {
		t.Logf("image of %d: %s", number, v.imageCosts())
	}
	t.Logf("costs of %d: %v", number, v.spent)
	for _, l := range slices.Sorted(maps.Keys(v.limits)) {
		t.Logf("limit in %d: %s", number, l)
	}
	return v
}

// explain fails with the log of an offence of a story, if it has one.
func explain(t *testing.T, s story) {
	v := play(t, s, nil)
	if len(v.counts) > 0 {
		o := slices.Min(slices.Collect(maps.Keys(v.counts)))
		if *shrinks {
			s = s.shrink(func(s story) bool { return play(t, s, nil).counts[o] > 0 })
		}
		t.Fatalf("%s: %s\n%v", o, play(t, s, t.Output()).first[o], s)
	}
	if *logs {
		play(t, s, t.Output())
		t.Log(s)
	}
}

func TestProp_StoriesRepeat(t *testing.T) {
	for stories, runs := range map[*rapid.Generator[story]]int{groupStories: 5, homeStories: 1, poolStories: 2, agentStories: 1, capStories: 1, routedStories: 1,
		namerStories: 1, imageStories(poolStories, flaky): 1, withReserve(poolStories): 1, clusterStories: 1, earlierScriptStories: 1, wayBackStories: 1, switchoverStories: 1, changeStories: 2, headStories: 2, taskStories: 3, boundStories: 1, queueStories(false): 1, queueStories(true): 1, doubtStories: 3, managerStories: 2, hookStories: 1, coincidenceStories: 2} {
		for number := range cmp.Or(*storyCount, runs) {
			var first, second strings.Builder
			transcribe(t, stories.Example(number), &first)
			transcribe(t, stories.Example(number), &second)
			require.Equal(t, first.String(), second.String())
		}
	}
}
