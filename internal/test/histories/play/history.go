// This file runs one history: it starts one process after another, while incidents happen.

package main

import (
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/swactor/provisioning"
)

// A history ends after maxDuration of virtual time, or once its transcript has used up its budget of lines.
// The second limit keeps the cost of most histories about the same.
const (
	maxDuration     = 30 * time.Hour
	usualLineBudget = 6000
)

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// history is everything that outlives a process of the service.
type history struct {
	dice
	scheduler
	transcript

	lineBudget int
	setup      setup
	shape      provisioning.ClusterShape // in the configuration file of the service
	cloud      *cloud
	store      *store
	answers    map[provisioning.NodeGroupID]tenantAnswer
	incidents  []incident // that can happen in this history; the likelier ones occur several times
	process    *process   // the latest one that has started

	panicsUntil time.Time // see maybePanic
}

// play runs the history with that seed, and writes its transcript to out.
func play(seed uint64, out io.Writer) {
	h := &history{
		dice:       dice{rand.New(rand.NewPCG(seed, 0))},
		scheduler:  scheduler{now: epoch},
		lineBudget: usualLineBudget,
		answers:    make(map[provisioning.NodeGroupID]tenantAnswer),
	}
	h.transcript = transcript{out: out, clock: &h.scheduler}
	slog.SetDefault(newLogger(h.note))
	h.setup = h.drawSetup()
	h.shape = h.drawShape()
	h.cloud = newCloud(h)
	h.store = &store{h: h, records: make(map[string][]byte)}
	theme := h.drawTheme()
	h.note("theme", theme.name)
	if theme.adjust != nil {
		theme.adjust(h)
	}
	h.incidents = h.drawIncidents(theme.favours)
	h.scheduleIncident()

	for !h.isOver() {
		h.runProcess()
		h.prepareRestart()
	}
	h.finishTasks(func(*task) bool { return true })
}

func (h *history) isOver() bool { return h.lines >= h.lineBudget || h.now.Sub(epoch) >= maxDuration }

// runProcess starts a process and returns when it has ended.
func (h *history) runProcess() {
	p, err := h.startProcess()
	h.note("started", err)
	if errors.Is(err, provisioning.ErrTeardown) {
		h.shape.RunID += "x" // a run that was torn down does not come back
	}
	if errors.Is(err, provisioning.ErrStoreCorrupt) {
		h.store.restoreBackup()
	}
	if err != nil {
		h.pass(time.Minute)
		return
	}
	h.process = p
	p.run()
}

// prepareRestart lets time pass between two processes, in which the service may be reconfigured or its store replaced.
func (h *history) prepareRestart() {
	h.pass(pick(h.dice, 0, 5*time.Second, 40*time.Second, 3*time.Minute, 45*time.Minute))
	if h.oneIn(4) {
		h.changeShape(&h.shape)
	}
	if h.oneIn(5) {
		h.changeRole()
	}
	if h.oneIn(8) {
		h.setup.Retry = h.drawRetryPolicy()
	}
	h.store.betweenProcesses()
}
