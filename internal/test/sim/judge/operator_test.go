//go:build proof

// This file passes the operator's wishes on to the service.

package judge

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

type operator struct {
	shape      provisioning.ClusterShape
	revision   int             // of the shape
	restored   bool            // the library may have paused itself
	backups    []time.Duration // when those were taken that may be restored
	restoredBy time.Duration   // when the last restore is due
	restoreOld func()          // puts back the backup of the warm-up, or is nil
	tearsDown  bool
	teardownAt time.Duration
	tornDown   bool // Teardown has returned
}

// orders is what a process was told.
type orders struct {
	revision int
	pace     pace
	teardown bool
}

type pace string

const (
	resume   pace = "Resume"
	pause    pace = "Pause"
	pauseAll pace = "PauseAll"
)

func (w *world) newImage(g *group, f flaw) {
	random := rand.New(rand.NewPCG(w.seed, uint64(len(w.images))<<48))
	g.image = &image{name: fmt.Sprint(f, len(w.images)), number: len(w.images), flaw: f, trial: trial{setAt: w.now},
		random: random, lifetime: between(random, 5*time.Minute, 29*time.Minute)}
	w.images[g.image.name] = g.image
	w.putImage(g.spec, g.image)
	if w.reshaped(g); g.role == scaledRole {
		w.noteDeploy()
	}
	if g.role == taskRole && w.task.runs != nil { // openTask begins the first run
		w.noteVersion()
	}
}

func (w *world) reshaped(g *group) {
	w.logf("%s is to have %d except %v with %s", g.spec.GroupID, g.spec.Count, g.spec.Except, g.image.name)
	w.operator.revision++
	last := len(g.shapes) - 1
	if last >= 0 {
		g.emptied = max(g.emptied-max(g.shapes[last].count-len(g.shapes[last].except)-g.size(), 0), 0)
	}
	uncovers := g.floats() && last >= 0 && (g.spec.Count < g.shapes[last].count || len(g.spec.Except) > len(g.shapes[last].except))
	g.shapes = append(g.shapes, pastShape{count: g.spec.Count, except: slices.Clone(g.spec.Except), from: w.uptime})
	for _, m := range w.ownMachines() {
		m.dismissed = m.dismissed || !m.desired() && (!m.standIn || uncovers && m.group == g)
		m.dismissed = m.dismissed || m.standIn && m.leaving
		m.dismissed = m.dismissed || w.isMember(m) && m.image != m.group.image // it stays outdated while it waits for its turn
		m.standIn = m.standIn && !m.desired()
	}
}

// neverPassed is how the service describes a quorum whose founders run in vain.
const neverPassed = "no member has ever passed its health check"

// heedRefusal starts a quorum afresh whose founders run without ever passing a check, as the refusal of its new shape advises.
func (w *world) heedRefusal(err error) error {
	isAdvice := err != nil && strings.Contains(err.Error(), neverPassed)
	if isAdvice && w.erase(w.quorum()) {
		return nil
	}
	return err
}

// operate tells the process what it does not know yet.
func (w *world) operate() {
	p, o := w.process, &w.operator
	if p != nil && p.manager != nil {
		defer p.operateCustomers()
	}
	if p == nil || w.during(storeFailing) {
		return
	}
	if p.manager != nil {
		p.operateJudged()
	}
	c := p.controller
	w.heedStatus(p)
	want, set := resume, c.Resume
	if w.during(pausedAll) {
		want, set = pauseAll, c.PauseAll
	} else if w.during(paused) {
		want, set = pause, c.Pause
	}
	if w.doubting != nil && want == resume {
		p.told.pace = want
	} else if p.told.pace != want || o.restored && w.now%(20*time.Minute) == 0 {
		p.told.pace = want
		p.request(func() error { return set(p.ctx) })
	}
	if w.doubting != nil {
		w.answerStatus(p, want == resume)
	}
	switch {
	case p.manager != nil:
	case !o.tearsDown && p.told.revision != o.revision:
		p.told.revision = o.revision
		if w.pool != nil {
			p.request(func() error { return p.setGroup(w.asOffered(o.shape)) })
		} else if w.cluster != nil {
			p.request(func() error { return w.heedRefusal(c.UpdateDesired(p.ctx, w.keptShape())) })
		} else {
			p.request(func() error { return c.UpdateDesired(p.ctx, w.asOffered(o.shape)) })
		}
	case o.tearsDown && !p.told.teardown && p.nap != nil:
		p.told.teardown = true
		p.request(func() error {
			err := c.Teardown(p.ctx)
			if o.restored && errors.Is(err, provisioning.ErrForgottenMachines) { // the next lists make them orphans
				p.told.teardown = false
				return nil
			}
			if w.doubting != nil && errors.Is(err, provisioning.ErrUnclaimed) { // the status asks for the claim
				p.told.teardown = false
				return nil
			}
			o.tornDown = o.tornDown || w.process == p // the call of a former leader may return later
			return err
		})
	}
	if w.needsHead() {
		w.noteOrders(p)
	}
}
