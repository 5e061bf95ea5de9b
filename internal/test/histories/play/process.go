// This file runs one process of the service, from its start to its shutdown or crash.

package main

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/swactor/provisioning"
)

// ending is the way in which the loop of a process ends.
type ending string

const (
	shutsDown ending = "shuts down"
	crashes   ending = "crashes"
	restsOnly ending = "runs again later" // with the same controller
)

// process is one process of the service. It is also the provisioning.Clock of its controller.
type process struct {
	h          *history
	config     provisioning.ControllerConfig
	controller *provisioning.Controller // nil if the service has its own loop
	driver     *provisioning.ClusterDriver
	own        *ownLoop // nil if it has a controller
	api        clusterAPI

	stopLoop    context.CancelFunc // nil while the loop does not run
	cancelCalls context.CancelFunc
	ending      ending
	hasCrashed  bool // nothing that it still does has an effect

	clockError   time.Duration // by which its clock is ahead
	busyUntil    time.Time     // its loop does not wake before
	journal      bytes.Buffer
	journalFails bool
	sizes        map[provisioning.NodeGroupID]int // that the keepers were given
}

// clusterAPI has the methods that a Controller and a ClusterDriver share.
type clusterAPI interface {
	Deliver(provisioning.Observation)
	UpdateDesired(context.Context, provisioning.ClusterShape) error
	Replace(provisioning.LogicalNodeID, string) (provisioning.NodeAttemptID, error)
	Retry(provisioning.NodeGroupID) error
	Pause(context.Context) error
	PauseAll(context.Context) error
	Resume(context.Context) error
	Teardown(context.Context) error
}

func (h *history) startProcess() (*process, error) {
	p := &process{h: h, sizes: make(map[provisioning.NodeGroupID]int)}
	p.config = p.newConfig()
	h.note("start", h.setup, p.config.Shape)
	if h.setup.OwnLoop {
		return p, p.startOwnLoop()
	}
	config := p.withRoles(p.config)
	if last := h.process; last != nil && last.ending == shutsDown && !h.store.hasChanged && h.oneIn(2) {
		succeed(&config, last.controller)
	}
	h.store.hasChanged = false
	c, err := provisioning.NewController(config)
	if err != nil {
		return nil, err
	}
	p.controller = c
	p.driver = c.Driver()
	p.api = c
	return p, nil
}

// note is like transcript.note, but writes nothing once the process has crashed.
func (p *process) note(topic string, details ...any) {
	if !p.hasCrashed {
		p.h.note(topic, details...)
	}
}

// run returns when the process has shut down or crashed.
func (p *process) run() {
	h := p.h
	p.readEverything()
	p.runLoop()
	for p.ending == restsOnly && !h.isOver() {
		h.pass(h.between(0, 10*time.Minute))
		p.runLoop()
	}
	if !p.hasCrashed {
		p.shutDown()
	}
	p.readWhatIsLeft()
}

func (p *process) runLoop() {
	if p.hasCrashed {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	p.stopLoop = cancel
	p.ending = shutsDown
	if p.controller != nil {
		p.note("loop ended", p.controller.Run(ctx))
	} else {
		p.note("loop ended", p.own.run(ctx))
	}
	p.stopLoop = nil
}

// end makes the loop return, if it runs.
func (p *process) end(how ending) {
	if p.hasCrashed {
		return
	}
	p.ending = how
	if p.stopLoop != nil {
		p.stopLoop()
	}
}

func (p *process) crash() {
	p.end(crashes)
	p.hasCrashed = true
}

// shutDown ends the calls before it calls Close, which would wait for coroutines that nobody resumes.
func (p *process) shutDown() {
	p.ending = shutsDown
	p.cancelCalls()
	p.h.finishTasks(func(t *task) bool { return t.owner == p })
	if p.controller != nil {
		billed, err := p.controller.Close(context.Background())
		p.note("closed", billed, err)
		if p.h.oneIn(4) {
			p.useClosedController()
		}
	} else {
		p.note("closed", p.own.executor.Close(context.Background()))
	}
	p.readEverything()
}

// useClosedController makes the calls that a closed controller has to refuse.
func (p *process) useClosedController() {
	p.updateShape()
	p.replaceNode()
	p.retryRollout()
	p.resume()
	p.writeMemo()
	p.note("Retire", p.controller.Retire(doneContext, p.anyNode(), "it is worn out"))
	p.note("Teardown", p.controller.Teardown(doneContext))
	p.note("Run", p.controller.Run(doneContext))
}

// isUp reports whether the operator and the machines can reach the process.
func (p *process) isUp() bool {
	return p != nil && !p.hasCrashed && (p.stopLoop != nil || p.ending == restsOnly)
}

func (p *process) Now() time.Time { return p.h.now.Add(p.clockError) }

// Sleep runs the rest of the world until the loop has to wake up.
func (p *process) Sleep(ctx context.Context, until time.Time, wake <-chan struct{}) {
	h := p.h
	p.readAfterPasses()
	deadline := until.Add(-p.clockError)
	for {
		h.runDue()
		if h.isOver() {
			p.end(shutsDown)
		}
		if ctx.Err() != nil {
			return
		}
		if h.now.Before(p.busyUntil) {
			h.advance(p.busyUntil)
			continue
		}
		select {
		case <-wake:
			return
		default:
		}
		if !h.now.Before(deadline) {
			return
		}
		h.advance(deadline)
	}
}

// spawn starts a call of the backend.
func (p *process) spawn(call func()) {
	if !p.hasCrashed {
		p.h.spawn(p, call)
	}
}

func (p *process) onEvent(e provisioning.Event) {
	cluster := p.driver.ExplainCluster(p.Now()) // a hook must see the result of its pass
	p.note("event", e, cluster.Ready, cluster.Desired)
	if p.h.setup.LogsEvents {
		p.note("event", e.String())
		provisioning.LogEvents(p.config.Logger)(e)
	}
	p.h.maybePanic()
}

func (p *process) writeJournal(line []byte) error {
	if p.journalFails || p.hasCrashed {
		return errors.New("the disk is full")
	}
	p.h.note("journal", string(line))
	p.journal.Write(line)
	p.journal.WriteByte('\n')
	return nil
}
