//go:build proof

// This file makes the requests to a manager. Its operator keeps the latest Spec and the run of each cluster outside of the
// store, and takes the steps that Manager.Resume names after a restore. Otherwise a new process gets no Spec again (K1).

package judge

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/conditions/assess"
)

const omittedQuorum incident = "Spec without the quorum"

// These are counted in verdict.seen.
const (
	appliedSpec      incident = "Spec that the manager has stored"
	acceptedUnstored incident = "request that the manager accepts while its store fails"
	refusedOmission  incident = "Spec that the manager refuses because it lacks a quorum"
	deletedCluster   incident = "deletion that the manager has stored"
	deletedAgain     incident = "deleted cluster that a restore brings back"
	adoptedRun       incident = "cluster that is adopted after a restore"
	resumedRestore   incident = "restore that Manager.Resume ends"

	adoptedForFinalize incident = "cluster that is adopted only to be deleted"
)

// resumeDelay is how long the operator of a manager with hooks takes to call Resume, so that a hook has the time to run too early.
const resumeDelay = 3 * time.Minute

// A desk is what the operator of a manager knows outside of its store.
type desk struct {
	customers      []*customer // including those that have left, oldest first
	guests         []*guest    // that are billed, oldest first
	storedRevision int         // of the judged cluster
	isRestoring    bool
	lastController *provisioning.Controller // of the judged cluster
}

// reconfigure passes on a change of the keeper's groups. Without a manager, that takes a new process.
func (w *world) reconfigure(downtime time.Duration) {
	if w.isManaged() {
		w.operator.revision++
		w.after(0, w.operate)
	} else {
		w.deploy(step{lasts: downtime})
	}
}

func (w *world) judgedSpec() clusters.Spec {
	spec := clusters.Spec{Groups: clusters.Groups{}}
	for _, machines := range w.writtenShape().Groups {
		g := w.group(machines.GroupID)
		kept := clusters.Group{Machines: machines, Members: w.keptGroup(g)}
		kept.Machines.Boot, kept.Members.Count = provisioning.BootSpec{Env: machines.Boot.Env}, 0
		if g.role == taskRole {
			kept.RetryPolicy = w.taskPolicy()
		}
		spec.Groups[machines.GroupID] = kept
	}
	return spec
}

// ask makes a request about a cluster, and calls done in its turn if that has succeeded. The caller repeats any other.
func (p *process) ask(name string, request func() error, done func()) {
	w := p.world
	p.hasAsked[name] = true
	p.request(func() error {
		err := request()
		w.takeTurn("request for " + name)
		p.hasAsked[name] = false
		switch {
		case w.process != p:
		case err == nil:
			done()
		case errors.Is(err, provisioning.ErrStore) && w.until[storeFailing] != 0:
			w.verdict.seen[acceptedUnstored]++
		case errors.Is(err, errAskAgain):
			w.logf("the request for %s has failed: %v", name, err)
		default:
			return err
		}
		return nil
	})
}

var errAskAgain = errors.New("it may succeed later")

// mayPass marks the errors that the manual names for a request which is worth repeating.
func mayPass(err error, causes ...error) error {
	if slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) }) {
		return errors.Join(errAskAgain, err)
	}
	return err
}

// operateJudged applies the Spec of the judged cluster, or deletes it.
func (p *process) operateJudged() {
	w, o := p.world, &p.world.operator
	c, err := p.manager.Get(judgedName)
	if err == nil {
		p.controller, w.desk.lastController = c.Controller, c.Controller
	}
	if p.told.revision == 0 && !w.desk.isRestoring {
		p.told.revision = w.desk.storedRevision
	}
	for _, g := range w.groups {
		p.gangSizes[g] = g.spec.Count
	}
	switch revision := o.revision; {
	case p.hasAsked[judgedName]:
	case o.tearsDown && errors.Is(err, clusters.ErrNotFound):
		o.tornDown = true
	case o.tearsDown && !p.told.teardown:
		p.delete(judgedName, func() { p.told.teardown = true })
	case !o.tearsDown && p.told.revision != revision:
		spec := w.judgedSpec()
		apply := p.applier(judgedName, c.RunID, spec)
		p.ask(judgedName, func() error { return w.heedRefusal(apply()) }, func() {
			w.verdict.seen[appliedSpec]++
			p.told.revision, w.desk.storedRevision = revision, revision
			w.after(0, w.operate)
		})
	}
}

// applier returns the request that passes a Spec on. After a restore, a service with hooks adopts the run, and passes its Data too.
func (p *process) applier(name string, run provisioning.RunID, spec clusters.Spec) func() error {
	w := p.world
	if w.estates[run] == nil || !w.desk.isRestoring {
		return func() error { return p.manager.Apply(p.ctx, name, spec) }
	}
	spec.Data = w.estates[run].key
	return func() error { return mayPass(p.manager.Adopt(p.ctx, name, run, spec), adoptionErrors...) }
}

// adoptionErrors are those after which Adopt is worth repeating.
var adoptionErrors = []error{clusters.ErrNotAdoptable, errExpired, provisioning.ErrThrottled, provisioning.ErrAmbiguous, provisioning.ErrNotStarted}

func (p *process) delete(name string, done func()) {
	p.ask(name, func() error { return mayPass(p.manager.Delete(p.ctx, name), provisioning.ErrUnclaimed) }, func() {
		p.world.verdict.seen[deletedCluster]++
		done()
	})
}

// applyWithoutQuorum makes the slip that a manager has to refuse (K3).
func (w *world) applyWithoutQuorum(step) bool {
	g, p := w.quorum(), w.process
	if g == nil || !w.serves() || p.told.revision != w.operator.revision || g.size() == 0 {
		return false
	}
	spec := w.judgedSpec()
	maps.DeleteFunc(spec.Groups, func(id provisioning.NodeGroupID, _ clusters.Group) bool {
		return id == g.spec.GroupID || w.group(id).needs == g
	})
	p.request(func() error {
		err := p.manager.Apply(p.ctx, judgedName, spec)
		if err == nil {
			return errors.New("the manager has accepted a Spec without the quorum")
		} else if !errors.Is(err, provisioning.ErrInvalidConfig) {
			return err
		}
		w.verdict.seen[refusedOmission]++
		return nil
	})
	return true
}

// shownConditions returns those that the manager shows for the judged cluster.
func (p *process) shownConditions() assess.Report {
	c, _ := p.manager.Get(judgedName) // a cluster without a controller has conditions too
	report := assess.Report{Groups: map[provisioning.NodeGroupID]assess.Verdict{}}
	for id, shown := range c.Conditions {
		report.Groups[id] = assess.Verdict{Condition: shown}
	}
	return report
}

// operateCustomers makes the requests of the other customers, even while the store fails.
func (p *process) operateCustomers() {
	w := p.world
	hasAll := p.told.revision != 0 || w.operator.tearsDown
	for _, name := range customerNames {
		if c := w.customerNamed(name); c != nil && !p.hasAsked[name] {
			p.operateCustomer(c)
		}
		hasAll = hasAll && !p.hasAsked[name] && !p.hasFormerRun(name)
	}
	isTooSoon := w.hooks != nil && w.now < p.startedAt+resumeDelay
	if w.desk.isRestoring && hasAll && !p.isResumed && !isTooSoon {
		p.resume()
	}
}

// hasFormerRun reports whether the manager has a cluster under a name that its customer has given up.
func (p *process) hasFormerRun(name string) bool {
	stored, _ := p.manager.Get(name) // it has no run if it is not found
	return slices.ContainsFunc(p.world.desk.customers, func(c *customer) bool { return c.hasLeft && c.run != "" && c.run == stored.RunID })
}

func (p *process) operateCustomer(c *customer) {
	w := p.world
	stored, err := p.manager.Get(c.name)
	exists := !errors.Is(err, clusters.ErrNotFound)
	if exists && c.run == "" && !p.hasFormerRun(c.name) {
		c.run = stored.RunID
	}
	if e := w.estates[stored.RunID]; e != nil {
		e.isLost = false
	}
	spec, revision := c.spec(w.cluster.defect), c.revision
	if w.cluster.defect == swapsSpecs {
		spec = w.desk.customers[0].spec("")
	}
	acknowledge := func() {
		w.verdict.seen[appliedSpec]++
		stored, err := p.manager.Get(c.name)
		require.NoError(w.t, err)
		c.run, c.storedRevision, c.toldTo = stored.RunID, revision, p
	}
	switch isStored := c.storedRevision == revision && (!w.desk.isRestoring || c.toldTo == p); {
	case exists && stored.Deleting && stored.Err == nil:
	case exists && (stored.RunID != c.run || c.hasLeft):
		name := c.name
		if w.cluster.defect == deletesAnother {
			name = customerNames[0]
		}
		if stored.RunID != c.run || c.isDeleted {
			w.verdict.seen[deletedAgain]++
		}
		p.delete(name, func() { c.isDeleted = c.hasLeft })
	case w.isLeftBehind(c):
		p.adopt(c, spec, func() {
			w.verdict.seen[adoptedForFinalize]++
			w.after(0, w.operate)
		})
	case c.hasLeft:
		p.reclaimForgotten(c)
	case isStored:
	case w.cluster.defect == dropsChanges && exists:
		acknowledge()
	case exists || c.run == "":
		p.ask(c.name, p.applier(c.name, c.run, spec), acknowledge)
	default:
		p.adopt(c, spec, acknowledge)
	}
}

// adopt brings a cluster back that the store lacks. If it has no machines and no hook has been called for it, it gets a new run.
func (p *process) adopt(c *customer, spec clusters.Spec, done func()) {
	var hasNoMachine bool
	e := p.world.estates[c.run]
	if e != nil {
		spec.Data = e.key
	}
	p.ask(c.name, func() error {
		err := p.manager.Adopt(p.ctx, c.name, c.run, spec)
		if e != nil && errors.Is(err, clusters.ErrNotFound) { // nothing has shown that the store is no copy
			if err := p.manager.Claim(p.ctx); err != nil {
				return errors.Join(errAskAgain, err)
			}
			err = p.manager.Adopt(p.ctx, c.name, c.run, spec)
		}
		if hasNoMachine = errors.Is(err, clusters.ErrNotFound); hasNoMachine {
			return nil
		}
		return mayPass(err, adoptionErrors...)
	}, func() {
		if hasNoMachine {
			c.run, c.storedRevision = "", 0
			return
		}
		p.world.verdict.seen[adoptedRun]++
		done()
	})
}

// isLeftBehind reports whether a customer has left, and the restored store lacks the run whose remains Finalize has to remove.
func (w *world) isLeftBehind(c *customer) bool {
	e := w.estates[c.run]
	return c.hasLeft && e.hasRemains() && e.isLost
}

// reclaimForgotten destroys the machines of a customer who has left, if the restored store knows nothing of their cluster.
func (p *process) reclaimForgotten(c *customer) {
	if p.world.desk.hasGuests(c) && c.isForgotten {
		p.ask(c.name, func() error {
			ctx, cancel := context.WithTimeout(p.ctx, 5*time.Minute)
			defer cancel()
			return mayPass(provisioning.Reclaim(ctx, p.home, c.run), context.DeadlineExceeded, errExpired)
		}, func() {})
	}
}

func (p *process) resume() {
	w := p.world
	p.isResumed = true
	w.noteResume()
	p.ask("all", func() error {
		ctx, cancel := context.WithTimeout(p.ctx, 10*time.Minute)
		defer cancel()
		err := p.manager.Resume(ctx)
		p.isResumed = err == nil
		return mayPass(err, context.DeadlineExceeded, provisioning.ErrUnclaimed)
	}, func() {
		w.logf("the manager has resumed")
		w.verdict.seen[resumedRestore]++
		w.desk.isRestoring = false
	})
}

// noteManagerRestore records that the store has forgotten the machines and the clusters that came after a backup.
func (w *world) noteManagerRestore(takenAt time.Duration) {
	w.desk.isRestoring = true
	for _, g := range w.desk.guests {
		g.forgotten = g.forgotten || g.createdAt >= takenAt
	}
	for _, c := range w.desk.customers {
		c.isForgotten = c.isForgotten || c.cameAt >= takenAt || c.hasLeft
	}
}
