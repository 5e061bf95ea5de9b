//go:build proof

// This file is the user of a task, who reads its result, retries it, and changes its configuration.

package judge

import (
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

// taskUser is what the user of a task has done and read.
type taskUser struct {
	incidents incidents
	runs      []*taskRun     // the last one is wanted
	kept      members.Result // the last result that had ended
	reloads   int
	// wantsRetry says that the user will run the task again once it has a result.
	wantsRetry bool
	cancels    bool // a call of Cancel is open
}

// A taskRun is what the user has ordered by the first shape, a new version or a retry.
type taskRun struct {
	image     *image
	count     int
	program   program
	orderedAt time.Duration
	tries     []*taskTry
	exits     int

	// former is the result that a retry is to end, and isAccepted says that Retry has returned without an error.
	former     members.Result
	isAccepted bool
	// mayBeCanceled says that Cancel has been called, and isCanceled that it has returned without an error.
	mayBeCanceled, isCanceled bool
	runStanding
	bill
}

// taskClient is the part of a process that its user talks to.
type taskClient struct {
	hasImage *image // in its shape, when the user last looked
	retries  bool   // a call of Retry is open
}

func (w *world) wantedRun() *taskRun { return w.task.runs[len(w.task.runs)-1] }

// runOf returns the last run of a version. The machines of its earlier runs were gone before that was ordered.
func (w *world) runOf(version *image) *taskRun {
	i := len(w.task.runs) - 1
	for w.task.runs[i].image != version {
		i--
	}
	return w.task.runs[i]
}

func (w *world) beginRun(p program) *taskRun {
	g := w.taskGroup()
	w.logf("the user orders a run of %s: %+v", g.image.name, p)
	w.task.runs = append(w.task.runs, &taskRun{image: g.image, count: g.spec.Count, program: p, orderedAt: w.now, mayBeCanceled: w.task.cancels})
	w.task.wantsRetry = false
	return w.wantedRun()
}

// noteVersion is called when the task has got a new image.
func (w *world) noteVersion() {
	if w.cluster.task.namesVersion {
		w.reconfigure(10 * time.Second)
	}
	w.beginRun(drawProgram(w.taskGroup().image.random))
}

// newVersion sets a good image, and sometimes another count. That is in the configuration of the keeper.
func (w *world) newVersion(s step) bool {
	g := w.taskGroup()
	if s.pick%3 == 0 {
		w.reconfigure(10 * time.Second)
		g.spec.Count = 1 + s.pick/3%maxRanks
	}
	w.newImage(g, sound)
	return true
}

// reload changes something that is no part of the version, with or without a new process.
func (w *world) reload(s step) bool {
	w.task.reloads++
	if shape := &w.taskGroup().spec.Shape; s.pick%2 == 0 {
		shape.InstanceType = fmt.Sprint("type", w.task.reloads)
	} else {
		shape.DiskGB = int64(100 + w.task.reloads)
	}
	if w.operator.revision++; s.pick%4 < 2 {
		w.deploy(step{lasts: 10 * time.Second})
	}
	return true
}

// wishRetry has the task run again after its result. If it cannot be over yet, the user also calls Retry at once, which
// must rerun nothing.
func (w *world) wishRetry(step) bool {
	run := w.wantedRun()
	if w.serves() && w.isUnderWay(run) {
		w.verdict.seen[needlessRetry]++
		w.process.retryTask(func() {})
	}
	w.task.wantsRetry = true
	return true
}

func (p *process) retryTask(accepted func()) {
	w := p.world
	p.retries = true
	p.request(func() error {
		err := members.Retry(p.ctx, p.controller, w.taskGroup().spec.GroupID)
		w.takeTurn("retry")
		if p.retries = false; err == nil && p.leads() {
			accepted()
		}
		if w.operator.tearsDown {
			return nil
		}
		return err
	})
}

// restoreAfterEnd takes a backup, and starts the service from it once the user has kept the result.
func (w *world) restoreAfterEnd(s step) bool {
	if !w.cluster.task.keepsResults || w.operator.backups != nil {
		return false
	}
	restore := w.backUp()
	var await func()
	await = func() {
		switch run := w.wantedRun(); {
		case w.operator.tearsDown:
		case !run.result.Ended:
			w.after(time.Minute, await)
		default:
			w.verdict.seen[restoredResult]++
			run.wasRestored = true
			restore()
		}
	}
	w.after(time.Minute, await)
	return true
}

// watchResult reads the result every few seconds, as a script would that waits for it.
func (w *world) watchResult() {
	if w.over {
		return
	}
	w.after(memberInterval, w.watchResult)
	if w.isBounded() {
		defer w.judgeBills()
	}
	p, run, id := w.process, w.wantedRun(), w.taskGroup().spec.GroupID
	if p == nil {
		return
	}
	if p.hasImage != run.image {
		shape := p.controller.Shape()
		if spec := shape.Group(id); spec != nil {
			p.hasImage = w.imageOf(spec.Shape, spec.Boot)
		}
	}
	if p.hasImage != run.image { // the process has yet to get the order, so its result is that of the last version
		return
	}
	r := members.ResultOf(p.controller, id)
	isFormer := run.former.Ended && r.Began.Equal(run.former.Began)
	switch {
	case r.Version == "":
	case !isFormer:
		w.judgeResult(run, r)
	case run.isAccepted:
		w.charge(wrongResult, "after a retry, the result is still %+v", r)
	}
	if p.retries || !w.serves() || w.operator.tearsDown {
		return
	}
	if run.result.Ended && w.task.wantsRetry {
		run, isFormer = w.beginRetry(run), true
	}
	if isFormer && !run.isAccepted { // a call that has failed may not have been stored
		p.retryTask(func() { run.isAccepted = true })
	}
}

// beginRetry orders another run of the same version. In every second story, the cause of a failure has gone meanwhile.
func (w *world) beginRetry(last *taskRun) *taskRun {
	w.verdict.seen[retriedTask]++
	p := last.program
	if w.seed/2%2 == 0 {
		p.ending = succeeds
	}
	run := w.beginRun(p)
	if run.former = last.result; last.result.Failure != "" && !w.cluster.task.isGang {
		run.earlier = last
	}
	return run
}

// taskRests reports whether the last run has its result, and its machines are gone.
func (w *world) taskRests() bool {
	return w.wantedRun().result.Ended && !w.task.wantsRetry && !slices.ContainsFunc(w.machines, w.goesWithTask)
}

// judgeResultAfterRestart starts the service once more after the end of a task, which must change nothing.
func (w *world) judgeResultAfterRestart() {
	if w.operator.backups != nil { // the restore may still be to come
		w.run(15 * time.Minute)
	}
	if w.operator.restored && w.storeMoves > 0 { // at another place, one list does not show that the machines on record are gone
		w.run(2 * provisioning.DefaultSettleTime)
	}
	w.deploy(step{lasts: 10 * time.Second})
	w.run(4 * time.Minute)
	if run := w.wantedRun(); run.result.Ended && !run.read.Ended && w.serves() {
		w.charge(wrongResult, "the result %+v has become %+v", run.result, run.read)
	}
}
