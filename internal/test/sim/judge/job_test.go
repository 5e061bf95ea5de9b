//go:build proof

// This file runs jobs on the machines of a pool, as docs/jobs.md tells a service to.

package judge

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

const (
	resultLag   = 3 * time.Second // from the end of a job until the service can hear of it
	longestWait = 3 * time.Hour   // after which every job gives up
	mostLosses  = 3               // of machines, after which it does so too
)

// jobs are kept outside the service, like those of a CI system, so they outlast its processes.
type jobs struct {
	open     []*job // oldest first
	total    int
	random   *rand.Rand
	stopped  bool          // no more arrive
	activeAt time.Duration // when a job last waited or had a claim
}

type job struct {
	id       string
	kind     jobKind
	length   time.Duration
	losses   int
	blocked  bool          // it belongs to world.block, and has not started yet
	discards bool          // it leaves its machine in a mess
	on       *machine      // where the service knows its claim to be, or nil while it waits
	heldAt   time.Duration // when it got that claim
	run      *jobRun       // on that machine, or nil before the start
	ending   bool          // its claim is to end
	isDone   bool          // and Done has been called
	over     bool          // and it needs no other one

	// These are lost with the process.
	claim *pool.Claim
	call  context.CancelFunc // of the Acquire or Done under way, or nil
}

// jobRun is one try of a job.
type jobRun struct {
	ended     bool // it no longer keeps its machine busy
	succeeded bool
}

// work is what the jobs of a pool have done to a machine.
type work struct {
	claims, running int
	ending          int // claims whose Done is under way
	uses            int
	spent           bool          // by a Discard or an expiry
	idleAt          time.Duration // when Done was last called for it, or when it joined
	usefulFor       time.Duration // its boot and its last job, if that was finished
}

func (w *world) waitingJobs() (n int) {
	for _, j := range w.jobs.open {
		if j.on == nil && !j.over {
			n++
		}
	}
	return n
}

// arrive lets jobs come at random, for ever.
func (w *world) arrive() {
	if w.jobs.stopped {
		return
	}
	if !w.during(lull) {
		w.submit()
	}
	w.after(time.Duration(w.jobs.random.ExpFloat64()*float64(w.pool.jobGap)).Truncate(time.Second), w.arrive)
}

func (w *world) submit() {
	random := w.jobs.random
	w.jobs.total++
	j := &job{id: fmt.Sprintf("job-%04d", w.jobs.total), length: between(random, 20*time.Second, 10*time.Minute), discards: random.IntN(20) == 0}
	if random.IntN(10) < w.pool.longJobs {
		j.length = between(random, 30*time.Minute, w.pool.MaxJobTime*3/4)
	}
	if w.pool.shortJobs {
		j.length = between(random, time.Minute, longestShortJob)
	}
	if random.IntN(5) == 0 {
		w.cancelIfWaiting(j, between(random, time.Minute, 20*time.Minute))
	}
	w.cancelIfWaiting(j, longestWait)
	w.labelJob(j)
	w.jobs.open = append(w.jobs.open, j)
	w.attend(j)
}

func (w *world) cancelIfWaiting(j *job, after time.Duration) {
	w.after(after, func() {
		if j.on == nil {
			w.cancel(j)
		}
	})
}

// cancel withdraws a job that waits or runs.
func (w *world) cancel(j *job) {
	if j.over {
		return
	}
	w.logf("%s is canceled", j.id)
	w.verdict.seen["canceled job"]++
	w.endClaim(j, true)
}

// endClaim gives up the place of a job, and stops the job if it runs.
func (w *world) endClaim(j *job, over bool) {
	if j.run != nil && !j.run.ended {
		w.endRun(j.run, j.on)
	}
	j.ending, j.over = j.on != nil, j.over || over
	if j.call != nil && j.on == nil {
		spawn(j.call)
	}
	w.attend(j)
}

func (w *world) endRun(r *jobRun, m *machine) {
	r.ended = true
	m.running--
	if w.pool.agentsExit && m.running == 0 && m.uses == w.pool.MaxUses && r.succeeded {
		w.verdict.seen["agent that exits"]++
		w.exit(m, 0)
	}
}

// attend takes the next step for a job, if there is one.
func (w *world) attend(j *job) {
	p := w.process
	switch {
	case w.namesAgents():
		w.dispatchByName(j)
	case w.scheduler != nil:
		w.dispatch(j)
	case p == nil, !p.hasClaims, j.call != nil:
	case j.on == nil && j.over:
		w.jobs.open = slices.DeleteFunc(w.jobs.open, func(other *job) bool { return other == j })
	case j.on == nil:
		p.acquire(j)
	case j.ending:
		p.done(j)
	case j.run == nil && w.reachable(j.on) && j.on.takesJobs():
		w.startJob(j)
	}
}

func (w *world) attendAll() {
	for _, j := range slices.Clone(w.jobs.open) {
		w.attend(j)
	}
}

func (w *world) startJob(j *job) {
	m, r := j.on, new(jobRun)
	w.verdict.seen["job"]++
	j.run = r
	m.running++
	var finish func()
	finish = func() {
		switch {
		case r.ended, !w.busy(m):
		case !w.reachable(m):
			w.after(w.until[networkCut]-w.now, finish)
		default:
			r.succeeded, m.usefulFor = true, m.bootedAt-m.createdAt+j.length
			w.endRun(r, m)
			w.after(resultLag, func() { w.endClaim(j, true) })
		}
	}
	w.after(j.length, finish)
}

// callPool makes a call for a job. If the process still runs afterwards, it takes the result.
func (p *process) callPool(j *job, call func(context.Context) error, succeeded func()) {
	w := p.world
	ctx, cancel := context.WithCancel(p.ctx)
	j.call = cancel
	spawn(func() {
		err := call(ctx)
		w.post(j.id, func() {
			defer cancel()
			if w.process != p {
				return
			}
			switch j.call = nil; {
			case err == nil:
				succeeded()
			case errors.Is(err, provisioning.ErrTeardown):
				j.over = true
			case ctx.Err() == nil:
				w.charge(failedRequest, "%s: %v", j.id, err)
				return
			}
			w.attend(j)
		})
	})
}

func (p *process) acquire(j *job) {
	var claim *pool.Claim
	p.callPool(j, func(ctx context.Context) (err error) {
		claim, err = p.pool.Acquire(ctx, j.id)
		return err
	}, func() { p.hold(j, claim) })
}

func (p *process) done(j *job) {
	end := j.claim.Done
	if j.discards {
		end, j.on.spent = j.claim.Discard, true
	}
	if !j.isDone {
		j.isDone = true
		j.on.ending++
		j.on.idleAt = p.world.now
	}
	p.callPool(j, end, func() { p.world.vacate(j) })
}

// hold gives a job its claim, and watches for the end of that.
func (p *process) hold(j *job, claim *pool.Claim) {
	w, m := p.world, p.world.leases[claim.Lease]
	if j.on != m {
		if j.on != nil {
			w.loseClaim(j)
		}
		w.logf("%s gets %v", j.id, m)
		j.on, j.ending, j.heldAt = m, j.over, w.now
		m.claims++
		if isFromBackup := w.operator.restored && claim.Resumed && slices.Contains(m.hadJobs, j.id); !isFromBackup {
			m.hadJobs = append(m.hadJobs, j.id)
			m.uses++
			w.judgeClaim(j, claim.Resumed)
		}
		if w.judgeHandout(m); claim.Endpoint.Host != m.host() {
			w.charge(misplacedJob, "%s gets the address %s, but %v has %s", j.id, claim.Endpoint.Host, m, m.host())
		}
	}
	j.claim = claim
	context.AfterFunc(claim.Context(), func() {
		w.post(j.id, func() {
			if j.claim == claim {
				w.hearEnd(j, context.Cause(claim.Context()))
			}
		})
	})
}

// hearEnd reacts to the end of a claim.
func (w *world) hearEnd(j *job, cause error) {
	switch {
	case errors.Is(cause, pool.ErrExpired):
		w.logf("%s has expired", j.id)
		w.verdict.seen["expired job"]++
		j.on.spent = true
		w.endClaim(j, true)
	case errors.Is(cause, pool.ErrLost) && !j.ending:
		w.logf("%s has lost %v", j.id, j.on)
		w.verdict.seen["lost job"]++
		w.judgeLoss(j)
		j.losses++
		w.endClaim(j, j.losses == mostLosses)
	}
}

// vacate records that the claim of a job has ended.
func (w *world) vacate(j *job) {
	w.logf("%s leaves %v", j.id, j.on)
	if !j.over {
		w.cancelIfWaiting(j, longestWait)
	}
	if j.on.claims--; j.isDone {
		j.on.ending--
	}
	j.on, j.claim, j.run, j.ending, j.isDone = nil, nil, nil, false, false
}

// loseClaim records that a new process lacks the claim of a job.
func (w *world) loseClaim(j *job) {
	if !j.ending {
		w.charge(repeatedJob, "the claim of %s on %v has vanished", j.id, j.on)
	}
	if j.run != nil && !j.run.ended {
		w.endRun(j.run, j.on)
	}
	w.vacate(j)
}

// takeUpJobs continues with the jobs of the process before.
func (p *process) takeUpJobs() {
	w := p.world
	for _, j := range w.jobs.open {
		j.claim, j.call = nil, nil
	}
	p.request(func() error {
		claims, err := p.pool.Claims(p.ctx)
		w.post("claims", func() {
			if err == nil && w.process == p {
				p.holdAll(claims)
			}
		})
		return err
	})
}

func (p *process) holdAll(claims []*pool.Claim) {
	w := p.world
	for _, claim := range claims {
		i := slices.IndexFunc(w.jobs.open, func(j *job) bool { return j.id == claim.Job })
		if i < 0 { // it was canceled while its claim was stored (P7)
			i, w.jobs.open = len(w.jobs.open), append(w.jobs.open, &job{id: claim.Job, over: true})
		}
		w.verdict.seen["resumed claim"]++
		p.hold(w.jobs.open[i], claim)
	}
	for _, j := range w.jobs.open {
		if j.on != nil && j.claim == nil {
			w.loseClaim(j)
		}
	}
	p.hasClaims = true
	w.attendAll()
}
