//go:build proof

// This file answers the calls of the library.

package judge

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

const (
	latency      = time.Second      // from the effect of a call to its answer
	listLag      = 20 * time.Second // until the provider finds a new machine by its label
	addressAfter = 5 * time.Second
)

var (
	errDown      = errors.New("the process has ended")
	errNoRoute   = errors.New("no route to host")
	errExpired   = errors.New("the credentials have expired")
	errNoImage   = errors.New("no such image")
	errUnsettled = provisioning.RetryAfter(provisioning.ErrAmbiguous, listLag)
)

var classes = map[provisioning.FailureClass]func(error) error{
	provisioning.ClassNotStarted: provisioning.NotStarted,
	provisioning.ClassAmbiguous:  provisioning.Ambiguous,
	provisioning.ClassRejected:   provisioning.Rejected,
}

// backend keeps the contract at a provider that has labels but no request tokens.
type backend struct {
	*world
	caller *process
}

// callProvider makes a call of the provider's API.
func (b backend) callProvider(effect func() error) error {
	if !b.caller.reaches() {
		return errDown
	}
	defer b.sleep(latency)
	defer b.caller.burn()
	switch {
	case b.during(lockedOut):
		return classes[b.expired](errExpired)
	case b.during(throttling) && b.now < b.admittedAt+20*time.Second:
		return provisioning.ErrThrottled
	}
	b.admittedAt = b.now
	err := effect()
	if b.during(losingAnswers) && b.random.IntN(2) == 0 {
		return provisioning.ErrAmbiguous
	}
	return err
}

// callNode makes a call over the network. It cannot tell why a node is silent.
func (b backend) callNode(lease provisioning.ProviderLeaseID, effect func(*machine) error) error {
	if b.caller.dead {
		return errDown
	}
	m := b.leases[lease]
	if !b.reachable(m) {
		b.noteBadLuck(m)
		b.sleep(b.dialTimeout)
		return classes[b.unreachable](errNoRoute)
	}
	defer b.sleep(latency)
	defer b.caller.burn()
	return effect(m)
}

func (w *world) listed(m *machine) bool { return w.now >= m.createdAt+listLag }

func (b backend) CreateLease(_ context.Context, req provisioning.CreateLeaseRequest) (result provisioning.CreateLeaseResult, err error) {
	b.transcribeCall("CreateLease", []any{req.Key, req.Spec, req.AdoptOnly})
	billed := b.billed()
	found := slices.IndexFunc(billed, func(m *machine) bool { return m.key == req.Key && b.listed(m) })
	exists := slices.ContainsFunc(billed, func(m *machine) bool { return m.key == req.Key })
	image := b.imageOf(req.Spec.Shape, req.Spec.Boot)
	if !b.caller.dead && !isWitness(req.Key) {
		defer func() { b.noteCreate(req, err) }()
	}
	defer func() {
		if err != nil && !b.caller.dead && isWitness(req.Key) {
			b.noteRefusedWitness()
		}
	}()
	if !b.caller.dead && b.during(silentZone) && req.Spec.Shape.Zone == "a" {
		b.sleep(b.dialTimeout)
		return result, provisioning.Ambiguous(errNoRoute)
	}
	err = b.callProvider(func() error {
		switch {
		case b.reviewToken(b.caller):
			b.charge(calledWrongAccount, "%s is created", req.Key.Node)
			return provisioning.Rejected(provisioning.ErrQuota)
		case found >= 0:
			result.Lease = billed[found].lease
		case exists && req.CreatesSent > 0 && req.Now.Sub(req.LastCreateAt) < listLag:
			return errUnsettled // B3
		case req.AdoptOnly:
			return provisioning.ErrNothingToAdopt
		case image.flaw == invalid:
			b.group(req.Spec.GroupID).changedAt = b.now
			return provisioning.Rejected(fmt.Errorf("%w: %w", errNoImage, provisioning.ErrInvalidSpec))
		case image.flaw == refused:
			return provisioning.Rejected(errNoImage)
		case b.during(soldOut), b.isSoldOut(req.Spec.GroupID), b.lacks(req.Spec.Shape.Zone):
			return provisioning.Rejected(provisioning.ErrCapacity)
		case b.during(atQuota) && len(b.machines)+len(b.witnesses) >= b.quota:
			return provisioning.Rejected(provisioning.ErrQuota)
		case isWitness(req.Key):
			result.Lease = b.rentWitness(req, image).lease
		default:
			result.Lease = b.rent(req, image).lease
		}
		return nil
	})
	if exists && errors.Is(err, errExpired) && errors.Is(err, provisioning.ErrRejected) {
		err = provisioning.Ambiguous(err) // Rejected would promise that nothing exists
	}
	return result, err
}

func (w *world) rent(req provisioning.CreateLeaseRequest, image *image) *machine {
	m := &machine{key: req.Key, lease: provisioning.ProviderLeaseID(fmt.Sprint("m", len(w.leases))),
		group: w.group(req.Spec.GroupID), index: req.Spec.Index, image: image, createdAt: w.now, health: running,
		random: rand.New(rand.NewPCG(w.seed, uint64(req.Spec.Index)<<32+uint64(w.now/time.Hour)))}
	m.dear = m.group.spec.Capacity.ReturnAfterSeconds > 0 && !req.Spec.Shape.Interruptible
	m.price, m.zone = priceOf(req.Spec.Shape), req.Spec.Shape.Zone
	m.failsToJoin = image.flaw == neverJoins || image.flaw == flaky && image.random.IntN(3) > 0
	if w.during(lateAddresses) {
		m.pullsFor = pullTime
	}
	if w.phonesHome {
		w.inThisBoot(m, m.pullsFor+m.between(10*time.Second, 40*time.Second)+w.skew, func() { w.runScript(m) })
	}
	w.noteSilence(m)
	w.logf("%v is rented", m)
	w.verdict.spent[rents]++
	w.judgeRent(m)
	w.judgeAttempt(m.key)
	w.armTimer(m, req.EndAfter)
	w.leases[m.lease], m.group.rented = m, append(m.group.rented, m)
	if w.isNeighbor(m) {
		w.neighbor.machines = append(w.neighbor.machines, m)
		return m
	}
	if w.isHead(m) {
		w.heads = append(w.heads, m)
		return m
	}
	w.machines, w.held = append(w.machines, m), append(w.held, m)
	m.wasUnwanted = w.isUnwanted(m)
	if w.spoilsBoot {
		w.spoilsBoot, m.neverBoots = false, true
		w.fail(m, hung)
	}
	return m
}

func (b backend) LookupEndpoint(_ context.Context, req provisioning.LookupEndpointRequest) (result provisioning.LookupEndpointResult, err error) {
	b.transcribeCall("LookupEndpoint", req.Key)
	m := b.leases[req.Lease]
	err = b.callProvider(func() (err error) {
		if b.reviewToken(b.caller) {
			return provisioning.ErrLeaseLost
		}
		result, err = b.endpointOf(m)
		return err
	})
	return result, err
}

func (w *world) endpointOf(m *machine) (result provisioning.LookupEndpointResult, err error) {
	if m.health == dead || m.health == gone || m.health == switchedOff {
		return result, provisioning.ErrLeaseLost
	}
	if w.now >= m.createdAt+m.pullsFor+addressAfter {
		result.Endpoint = &provisioning.SSHEndpoint{Host: m.host(), Port: 22}
	}
	return result, nil
}

func (b backend) StartBootstrap(_ context.Context, req provisioning.StartBootstrapRequest) (result provisioning.StartBootstrapResult, err error) {
	b.transcribeCall("StartBootstrap", req.Key)
	err = b.callNode(req.Lease, func(m *machine) error {
		m.sink, result.Session = req.Sink, m.session()
		if !m.started {
			m.started = true
			b.after(m.between(20*time.Second, 4*time.Minute)+b.skew, func() { b.join(m) })
		}
		if m.joined {
			b.reportJoin(m) // B12
		}
		return nil
	})
	return result, err
}

func (b backend) BootstrapConvergenceObserved(_ context.Context, req provisioning.BootstrapConvergenceObservedRequest) error {
	return b.callNode(req.Lease, func(m *machine) error {
		b.noteReady(m)
		return nil
	})
}

func (b backend) Follow(_ context.Context, req provisioning.FollowRequest) error {
	return b.callNode(req.Lease, func(*machine) error { return nil })
}

func (b backend) CheckNode(_ context.Context, req provisioning.CheckNodeRequest) error {
	m := b.leases[req.Lease]
	if m.suspected = !b.reachable(m) || !b.agentRuns(m); m.suspected {
		m.dismissed = true
		return errNoRoute
	}
	return nil
}

func (b backend) DrainNode(_ context.Context, req provisioning.DrainNodeRequest) error {
	b.transcribeCall("DrainNode", req.Key)
	if !b.caller.dead {
		b.judgeLeaving(b.leases[req.Lease])
	}
	return b.callNode(req.Lease, func(m *machine) error {
		b.noteAnsweredDrain(m)
		if m.draining = true; b.busy(m) && !b.hidesJob(m) {
			return provisioning.ErrStillWorking
		}
		return nil
	})
}

func (b backend) CancelBootstrap(ctx context.Context, req provisioning.CancelBootstrapRequest) error {
	b.transcribeCall("CancelBootstrap", req.Key)
	if err := ctx.Err(); err != nil { // B7
		return err
	}
	return b.callNode(req.Lease, func(m *machine) error {
		b.stop(m, provisioning.CancelBootstrap)
		return nil
	})
}

func (b backend) DestroyLease(_ context.Context, req provisioning.DestroyLeaseRequest) error {
	b.transcribeCall("DestroyLease", req.Key)
	if isWitness(req.Key) {
		return b.destroyWitness(req)
	}
	if m := b.leases[req.Lease]; m != nil && b.pool != nil && !b.isHead(m) && b.caller.leads() {
		b.judgeLeaving(m) // it gets no more jobs, even if the provider refuses
	} else if m != nil && m.group.role == quorumRole && m.hasDisk() && b.caller.leads() {
		b.judgeLeaving(m) // its turn is judged now, even if the provider refuses for an hour
	}
	return b.callProvider(func() error {
		if b.reviewToken(b.caller) {
			b.charge(calledWrongAccount, "%s is destroyed", req.Key.Node)
			return nil
		}
		b.noteDestroy(req.Key)
		for _, m := range slices.Clone(b.billed()) {
			if m.key == req.Key || m.lease == req.Lease {
				b.judgeOutageDestroy(m)
				b.stop(m, provisioning.DestroyLease)
				b.judgeDestroy(m)
				b.setHealth(m, gone)
			}
		}
		return nil
	})
}

// stop ends an agent on the library's order.
func (w *world) stop(m *machine, by provisioning.OperationKind) {
	w.judgeLeaving(m)
	w.logf("%v: %v", m, by)
	hasJob := w.busy(m) && !w.accepts(slowCommand, w.isMember(m))
	if hasJob && !w.accepts(cutOutlastsDrain, w.outlastsDrain(m)) && !w.mayEndOrphanedJob(m) && !w.mayEndInOutage(m) {
		w.charge(killedJob, "%v ends a job on %v", by, m)
	}
	w.endProgram(m, func() { m.stopped, m.leftJobs, m.group.changedAt = true, false, w.now })
}

func (b backend) ListMachines(context.Context, provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		b.transcribeCall("ListMachines", nil)
		var list []provisioning.Machine
		err := b.callProvider(func() error {
			if !b.reviewToken(b.caller) {
				list = b.listMachines()
			}
			return nil
		})
		if err != nil {
			yield(provisioning.Machine{}, err)
			return
		}
		b.noteList()
		for _, m := range list {
			if !yield(m, nil) {
				return
			}
		}
	}
}

func (w *world) listMachines() (list []provisioning.Machine) {
	for _, m := range w.billed() {
		if w.listed(m) {
			list = append(list, provisioning.Machine{Lease: m.lease, Key: m.key, Dead: m.health == dead || m.health == switchedOff, CreatedAt: epoch.Add(m.createdAt)})
		}
	}
	return list
}
