//go:build proof

// This file plays a story from the first machine to the teardown.

package judge

import (
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/swactor/provisioning"
)

// warmUp proves the first image.
const warmUp = time.Hour

// world is the truth of one run.
type world struct {
	timeline
	setting
	t       *testing.T
	log     io.Writer // may be nil
	random  *rand.Rand
	verdict verdict
	over    bool

	groups     []*group
	renamed    []*group  // what is left of groups under their old names
	field      specField // in which the images differ
	images     map[string]*image
	tested     *image     // whose costs are counted, or nil
	machines   []*machine // that are billed, oldest first
	heads      []*machine // likewise, if the machines are workers that need these
	witnesses  []*machine // likewise
	leases     map[provisioning.ProviderLeaseID]*machine
	admittedAt time.Duration // of the last call that was not throttled
	until      [spells]time.Duration
	cut        cut
	quota      int  // during atQuota
	spoilsBoot bool // the next machine never boots
	stalesNext bool // the next agent that ends its last job stays listed as busy
	block      block
	refusal    refusal
	poison     poison
	jobs       jobs
	ledger
	headLedger
	deafness
	switchboard
	storage
	outside
	lastRestore
	nextStart startSetting
	system    jobSystem
	routed    routedLedger
	task      taskUser
	desk      desk      // under a manager
	neighbor  *neighbor // or nil

	pausedFor   time.Duration // a cluster with programs
	operator    operator
	process     *process                 // nil while the service is down
	predecessor *provisioning.Controller // of the next process, in a reload
	former      *process                 // a leader that has lost the run and still lives, or nil
	records     map[string][]byte
	uptime      time.Duration // in which the service ran, and its store worked
	calmSince   time.Duration // when the faults stopped, or 0
}

// cut is the latest network cut.
type cut struct {
	stride int           // between the slots that it hits
	uptime time.Duration // at its end

	beganAt       time.Duration
	beganInUptime time.Duration
	refusals      int           // of witnesses in a row
	lacksWitness  bool          // those have reached enoughRefusals
	jobsWaitedFor time.Duration // without a break, during the cut
}

func play(t *testing.T, s story, log io.Writer) verdict {
	// The timeline orders the calls that leave the library, but not what its goroutines do in between. For example, a
	// scaler may read its supply before or after its next round. Both are right, but they lead to different logs, so a
	// story needs a single thread to repeat. That also saves the cost of threads that wake each other.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	w := &world{setting: s.setting, log: log, random: rand.New(rand.NewPCG(s.seed, uint64(s.skew))), verdict: newVerdict(), field: s.deployedField(),
		images: map[string]*image{}, leases: map[provisioning.ProviderLeaseID]*machine{}, records: map[string][]byte{}}
	w.operator.shape = provisioning.ClusterShape{RunID: "run", Groups: slices.Clone(s.groups)}
	w.logf("the images differ in the %s", w.field.name)
	w.verdict.seen[w.field.incident()]++
	for i := range s.groups {
		w.groups = append(w.groups, &group{spec: &w.operator.shape.Groups[i], ages: s.groups[i].Health.MaxAgeSeconds > 0})
		w.groups[i].lacksFallback = i > 0 && w.router != nil // the first job proves only the image of the first group
		if s.hasTask() && i == len(s.groups)-1 {
			w.newImage(w.groups[i], s.cluster.task.image)
		} else if s.hasTask() && s.cluster.task.headImage != "" {
			w.newImage(w.groups[i], s.cluster.task.headImage)
		} else {
			w.newImage(w.groups[i], sound)
		}
	}
	w.outside = outside{hookRandom: s.generator(1153), estates: map[provisioning.RunID]*estate{}}
	if s.isManaged() { // it draws the ID of each run
		cryptotest.SetGlobalRandom(t, s.seed)
	}
	synctest.Test(t, func(t *testing.T) {
		w.t = t
		w.open()
		defer w.end()
		if w.pool != nil {
			w.openService()
		}
		if w.cluster != nil {
			w.openCluster()
		}
		if w.needsHead() {
			w.groups[0].lacksFallback = w.firstStepAt() < headWarmUp
			w.watchHead()
		}
		if w.hasTask() {
			w.openTask(s.incidents)
		}
		w.start()
		w.everyMinute()
		w.run(w.firstStepAt())
		for _, step := range s.steps {
			w.run(step.wait)
			if s.incidents[step.incident](w, step) {
				w.logf("== %s (%v)", step.incident, step.lasts)
				w.verdict.seen[step.incident]++
				w.operate()
			}
		}
		if s.paced {
			w.countPace()
		}
		if !s.abrupt {
			w.comeToRest()
		}
		if w.needsHead() {
			w.troubleTeardown(s.incidents)
		}
		if w.tearDown(); w.isManaged() {
			w.closeCustomers()
		}
		if w.scheduler != nil && !w.needsHead() { // or the registrations have gone with the head
			w.judgeRegistrations()
		}
		w.countHalts()
		if w.tested != nil {
			w.countImage()
		}
	})
	return w.verdict
}

// openService begins with one job, because an image that has never worked is no fallback.
func (w *world) openService() {
	w.pool = new(*w.pool) // incidents change it
	w.operator.shape.MaxSpendPerHour = w.pool.spendCap
	w.doubts = map[provisioning.ExternalKey]bool{}
	w.jobs = jobs{random: rand.New(rand.NewPCG(w.seed, 1)), open: []*job{{id: "first", length: 40 * time.Minute}}}
	if w.needsHead() { // it is to outlast the first steps, and not the whole story
		w.jobs.open[0].length = min(40*time.Minute, w.firstStepAt()+15*time.Minute)
	}
	w.arrive()
	if w.neighborName != "" {
		w.openNeighbor()
	}
}

func (w *world) run(d time.Duration) {
	for end := w.now + d; w.now < end; {
		limit := end
		roused := false
		for _, p := range [...]*process{w.process, w.former} {
			if roused || p == nil || p.nap == nil || p.isFrozen() {
				continue
			}
			limit = min(limit, p.nap.until)
			roused = p.nap.rouse(w.now)
		}
		if !roused {
			w.advance(limit)
		}
	}
}

func (w *world) everyMinute() {
	if w.over {
		return
	}
	w.after(time.Minute, w.everyMinute)
	if w.process != nil && !w.during(storeFailing) {
		w.uptime += time.Minute
	}
	if w.during(networkCut) {
		w.cut.uptime = w.uptime
	}
	lasts(&w.cut.jobsWaitedFor, w.isInOutage() && w.waitingJobs() > 0, 0)
	w.operate()
	w.reviewToken(w.process)
	for _, m := range w.ownMachines() {
		if !w.reachable(m) && m.errand == inService {
			w.noteBadLuck(m)
		}
		w.noteSilence(m)
		if m.endsAt != 0 {
			w.announce(m)
		}
		if w.process != nil {
			w.listen(m)
		}
	}
	w.countMinute()
	w.judgeWaits()
	if w.tested != nil {
		w.watchImage()
	}
	if w.hasTask() {
		w.noteTaskMinute()
	}
	if w.cluster != nil {
		if w.judgeClusterMinute(); !w.needsHead() {
			return
		}
		w.noteHeadMinute()
	}
	if w.pool != nil {
		w.attendAll()
		w.noteSurvivors()
		w.noteReserveMinute()
		if w.neighbor != nil {
			w.noteTurns()
		}
		if w.scheduler != nil {
			w.judgeScalerMinute()
		} else if !w.operator.tearsDown {
			w.notePoolMinute()
		}
		return
	}
	for _, g := range w.groups {
		w.judgeMinute(g)
	}
}

func (w *world) tearDown() {
	w.awaitUnguardedJobs()
	w.logf("== teardown")
	w.verdict.seen[tornDownStopped] += len(w.stoppedMachines())
	w.operator.tearsDown, w.operator.teardownAt, w.jobs.stopped = true, w.now, true
	for end := max(w.now, slices.Max(w.until[:])) + restLimit; w.now < end && !w.operator.tornDown; {
		w.run(time.Minute)
	}
	if !w.operator.tornDown {
		w.charge(notConverged, "Teardown does not return")
	}
	for _, m := range w.billed() {
		if !w.desk.isCustomerRun(m.key.Run) { // or it is a witness of another cluster, which closeCustomers judges
			w.charge(leakedMachine, "%v is left after the teardown", m)
		}
	}
}

// end lets all goroutines return.
func (w *world) end() {
	w.over, w.log = true, nil
	if w.process != nil {
		w.process.die(0)
	}
	if w.former != nil {
		w.killFormer()
	}
	w.run(w.dialTimeout + 5*time.Minute)
}

func (w *world) group(id provisioning.NodeGroupID) *group {
	if w.neighbor != nil && id == w.neighborName {
		return w.neighbor.group
	}
	all := slices.Concat(w.groups, w.renamed)
	return all[slices.IndexFunc(all, func(g *group) bool { return g.spec.GroupID == id })]
}

func (w *world) logf(format string, args ...any) {
	if w.log != nil {
		fmt.Fprintf(w.log, "%v %s\n", w.now.Truncate(time.Second), fmt.Sprintf(format, args...))
	}
}
