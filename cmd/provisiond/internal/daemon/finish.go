// This file serves only until the tasks of the file have ended.

package daemon

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

// finishPause is the time between two looks at the tasks.
const finishPause = 500 * time.Millisecond

// lastLinesTimeout covers two reports at the longest interval.
const lastLinesTimeout = time.Minute

// ErrInterrupted says that the service was stopped before its tasks had ended.
var ErrInterrupted = errors.New("interrupted")

// Finisher runs a service until its tasks have ended, and no bill depends on it.
//
// That is no teardown. The store stays as after SIGTERM, so the next Finisher goes on after a crash, and repeats the
// outcome after the end.
type Finisher struct {
	// Tell gets the lines of progress. By default they are logged. Set it before Serve.
	Tell func(text string)

	service *Service
	run     provisioning.RunID
	retries bool // until that is carried out
	watch   progress.Watch
	latest  atomic.Pointer[progress.Report] // nil while it retries
	story   story

	hasSeenWork bool
}

func (s *Service) mustEnd() bool { return s.finisher != nil }

// NewFinisher refuses a file with a group that never ends. With retry, the Finisher first runs the tasks again that have
// failed, or all tasks if all have succeeded.
func NewFinisher(file *config.File, retry bool) (*Finisher, error) {
	if err := file.CheckEnds(); err != nil {
		return nil, err
	}
	f := &Finisher{Tell: func(text string) { slog.Info(text) }, service: New(file), run: file.Run, retries: retry}
	f.service.finisher, f.service.retries = f, retry
	f.story.beganAt, f.story.refusedAt = time.Now().Round(0), make(map[refusal]time.Time)
	return f, nil
}

// Serve is like [Service.Serve], but a reload refuses a group that never ends. It returns nil if the
// tasks have succeeded, a [*progress.Failure] if they have not, and [ErrInterrupted] if ctx ends first.
func (f *Finisher) Serve(ctx context.Context, hangups <-chan os.Signal) error {
	serving, stop := context.WithCancel(ctx)
	defer stop()
	var isOver bool
	var outcome error
	followed := make(chan struct{})
	go func() {
		defer close(followed)
		defer stop()
		isOver, outcome = f.follow(serving)
	}()
	err := f.service.Serve(serving, hangups)
	stop()
	<-followed
	switch {
	case isOver && err != nil:
		slog.Warn("the tasks have ended, but the service has not stopped cleanly", "error", err)
	case isOver:
	case err != nil:
		return err
	case ctx.Err() != nil:
		return ErrInterrupted
	default:
		outcome = f.outcomeOfTeardown(ctx)
	}
	if outcome == nil && !f.watch.HasSeenTasks() {
		return &progress.Failure{Status: progress.NoResult, Text: "the file has no task with a count above 0, so there is no result"}
	}
	return outcome
}

// Runs returns the present run of each task, once it is known which machines belong to it. It is safe for concurrent use.
func (f *Finisher) Runs() map[provisioning.NodeGroupID]members.Result {
	runs := make(map[provisioning.NodeGroupID]members.Result)
	if r := f.latest.Load(); r != nil {
		for _, task := range r.Tasks() {
			if !task.Result.MachinesSince.IsZero() {
				runs[task.Group] = task.Result
			}
		}
	}
	return runs
}

// KeptUntil returns when the last machine is due to go that is kept for the next run, or zero. byTimers says that
// the machines need no service for that.
func (f *Finisher) KeptUntil() (until time.Time, byTimers bool) {
	for _, run := range f.Runs() {
		if run.IdleUntil.After(until) {
			until = run.IdleUntil
		}
	}
	return until, !until.IsZero() && f.latest.Load().EndsItself()
}

// Logs answers also after Serve, and has the lines that a full disk has refused. It is safe for concurrent use.
func (f *Finisher) Logs(q control.LogQuery) control.LogView {
	if len(q.Groups) == 0 { // the directory is read only once, and another process may still write to it
		return control.LogView{}
	}
	return control.LogView{Logs: q.Read(&f.service.logs, f.run)}
}

// follow returns false if ctx ends before the tasks do. A group that only a person can help does not end it, because machines may be
// billed meanwhile, and only a service that runs gives them back.
func (f *Finisher) follow(ctx context.Context) (isOver bool, outcome error) {
	var hasWarned, hasNamedOtherHosts, onlyKeepsMachines bool
	stoodByAt := time.Now()
	for tick := time.Tick(finishPause); ; {
		select {
		case <-ctx.Done():
			return onlyKeepsMachines, outcome
		case <-tick:
		}
		t := f.service.leader.Term()
		if t == nil {
			stoodByAt = time.Now()
			continue
		}
		r := f.service.progressOf(t)
		if r.Reloading || r.TearingDown { // a teardown ends the service by itself
			onlyKeepsMachines = false
			continue
		}
		if f.retries {
			f.retries = !retryTasks(ctx, t, r.Tasks())
			continue
		}
		isFirstLook := f.latest.Swap(&r) == nil
		if resumesRun := isFirstLook && len(t.Fleet.Directories()) == 0; resumesRun {
			for _, note := range t.Fleet.DirectoryNotes(ctx, "") {
				slog.Warn(note + " The interrupted run continues without that change. Add -retry to start over with it.")
			}
		}
		mayLackOutput := t.Fleet.File.Store.Postgres.IsSet() && hadMachinesBefore(r.Tasks(), stoodByAt)
		if mayLackOutput && !hasNamedOtherHosts {
			hasNamedOtherHosts = true
			slog.Warn(`if another host has led during this run, the output lacks what only that host has received; "provisiond logs" prints it there`)
		}
		_, outcome = f.watch.Judge(&r)
		haveEnded := !slices.ContainsFunc(r.Groups, func(g progress.Group) bool { return g.Phase != progress.Settled })
		for _, sentence := range f.watch.News(&r) {
			isInOutcome := outcome != nil && strings.Contains(outcome.Error(), sentence)
			if returnsNow := haveEnded && r.Billed == 0; !returnsNow || !isInOutcome {
				f.Tell(display.OneLine(sentence))
			}
		}
		f.story.follow(haveEnded)
		mayLeaveMachines := r.EndsItself() && f.hasLastLines()
		mustGiveBack := r.Billed > 0 && !mayLeaveMachines
		hasUnknownMachines := t.Status().PauseReason != "" // it pauses itself for machines that the store lacks
		needsService := mustGiveBack || hasUnknownMachines
		isIdle := slices.ContainsFunc(r.Tasks(), func(task progress.Task) bool { return !task.Result.IdleUntil.IsZero() })
		hasBusyMachines := r.Billed > 0 && !isIdle
		f.hasSeenWork = f.hasSeenWork || hasBusyMachines || slices.ContainsFunc(r.Tasks(), f.hasRunHere)
		onlyKeepsMachines = haveEnded && isIdle
		if haveEnded && !needsService {
			repeatsOldResult := !f.hasSeenWork && f.watch.HasSeenTasks()
			hasSaidSo := hasWarned && isIdle
			if repeatsOldResult && !hasSaidSo { // a person who has corrected a downloaded script expects a new run
				slog.Warn(nothingHasRun)
			}
			return true, outcome
		}
		if haveEnded && !hasWarned {
			hasWarned = true
			f.explainStay(isIdle)
		}
	}
}

// hasLastLines reports whether each machine that still reports has sent its log since the tasks ended. A result may
// overtake the output of its command.
func (f *Finisher) hasLastLines() bool {
	if time.Since(f.story.endedAt) > lastLinesTimeout {
		return true
	}
	view := f.Logs(control.LogQuery{Groups: slices.Collect(maps.Keys(f.Runs()))})
	return !slices.ContainsFunc(view.Logs, func(log phonehome.Log) bool { return log.Reports && log.At.Before(f.story.endedAt) })
}

const nothingHasRun = "nothing has run, so the output and the result are those of an earlier run; add -retry to run it again"

// explainStay says why the command does not return although it has the result.
func (f *Finisher) explainStay(isIdle bool) {
	if !isIdle {
		slog.Warn(`the tasks have ended, but the service goes on while other machines are billed; see "provisiond status"`)
		return
	}
	if !f.hasSeenWork {
		slog.Warn(nothingHasRun)
	}
	f.Tell("the tasks have ended; their machines are kept for now. This command waits to give them back, " +
		"or exits once they confirm that they will shut themselves down. " +
		`To start another run on them, press Ctrl-C and run this command again. "provisiond cancel GROUP" gives them back at once`)
}

func isUnderWay(task progress.Task) bool { return !task.Result.Began.IsZero() && !task.Result.Over }

// hasRunHere also counts a run that has begun and ended between two looks, as when it is canceled at once.
func (f *Finisher) hasRunHere(task progress.Task) bool {
	return isUnderWay(task) || task.Result.Began.After(f.story.beganAt)
}

func hadMachinesBefore(tasks []progress.Task, at time.Time) bool {
	return slices.ContainsFunc(tasks, func(task progress.Task) bool {
		return !task.Result.MachinesSince.IsZero() && task.Result.MachinesSince.Before(at)
	})
}

// retryTasks returns false if it has to be called again, as when the run of a task is not known yet.
func retryTasks(ctx context.Context, t *leader.Term, tasks []progress.Task) bool {
	tasks = slices.DeleteFunc(tasks, func(task progress.Task) bool { return task.State == progress.Off })
	if slices.ContainsFunc(tasks, func(task progress.Task) bool { return task.Result.Began.IsZero() }) {
		return false
	}
	allHaveSucceeded := !slices.ContainsFunc(tasks, func(task progress.Task) bool { return task.State != progress.Succeeded })
	for _, task := range tasks {
		if task.Result.Failure == "" && !allHaveSucceeded {
			members.EndRest(t.Controller, task.Group)
		} else if err := members.Retry(ctx, t.Controller, task.Group); err != nil {
			slog.Warn("cannot run the task again yet", "group", task.Group, "error", err)
			return false
		}
	}
	return true
}

// outcomeOfTeardown has the results of the tasks that were over before the teardown.
func (f *Finisher) outcomeOfTeardown(ctx context.Context) error {
	if f.retries {
		return errors.New("the run is torn down, so no task can run again; give the run another name in the file")
	}
	ctx, cancel := context.WithTimeout(ctx, control.StatusTimeout)
	defer cancel()
	r, err := progress.ReadStored(ctx, f.service.file)
	if err != nil {
		return err
	}
	f.latest.Store(&r)
	isOver, outcome := f.watch.Judge(&r)
	if !isOver {
		return errors.New("the run is torn down, and its tasks have no result")
	}
	return outcome
}
