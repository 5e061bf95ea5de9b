//go:build proof

// This file has the witnesses, which a service rents while it hears no machine. They belong to no group, but they are billed,
// count against the quota and the cap, and have to be gone in the end like all other machines.

package judge

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/swactor/provisioning"
)

const rentedWitness incident = "witness"

func isWitness(key provisioning.ExternalKey) bool {
	return strings.HasSuffix(string(key.Node), "/witness-0")
}

func (w *world) rentWitness(req provisioning.CreateLeaseRequest, image *image) *machine {
	m := &machine{key: req.Key, lease: provisioning.ProviderLeaseID(fmt.Sprint("m", len(w.leases))), group: w.group(req.Spec.GroupID),
		index: req.Spec.Index, image: image, createdAt: w.now, health: running}
	m.price, m.zone = priceOf(req.Spec.Shape), req.Spec.Shape.Zone
	w.logf("%v is rented", m)
	w.verdict.seen[rentedWitness]++
	w.cut.refusals = 0
	w.judgeAttempt(m.key)
	if w.pool != nil {
		w.judgeSpend(m)
	}
	if slices.ContainsFunc(w.witnesses, func(other *machine) bool { return !other.forgotten && !w.isOfPausedCluster(other) }) {
		w.charge(rentedTwice, "%v is rented beside the witnesses %v", m, w.witnesses)
	}
	w.leases[m.lease] = m
	w.witnesses = append(w.witnesses, m)
	w.after(25*time.Second, func() { w.runLoader(m) })
	return m
}

// isOfPausedCluster reports whether a manager cannot end a witness. The other clusters do not wait for the end of that pause.
func (w *world) isOfPausedCluster(witness *machine) bool {
	p := w.process
	return p != nil && p.manager != nil && slices.ContainsFunc(p.manager.Names(), func(name string) bool {
		c, err := p.manager.Get(name)
		return err == nil && c.RunID == witness.key.Run && c.Controller.Status().Paused
	})
}

// runLoader asks for the rest of the script once in each interval. A witness must never get it.
func (w *world) runLoader(m *machine) {
	if m.health != running || w.over {
		return
	}
	w.after(home.Interval, func() { w.runLoader(m) })
	if w.process == nil || !w.reachable(m) {
		return
	}
	answer := httptest.NewRecorder()
	header := http.Header{"Authorization": {"Bearer " + home.Credential(m.key)}}
	w.process.homeHandler().ServeHTTP(answer, &http.Request{Method: http.MethodPost, Header: header, Body: io.NopCloser(strings.NewReader("script=1"))})
	synctest.Wait()
	if answer.Body.String() != "wait\n" {
		w.charge(failedRequest, "%v asks for its script, and gets %.40q", m, answer.Body)
	}
}

func (b backend) destroyWitness(req provisioning.DestroyLeaseRequest) error {
	return b.callProvider(func() error {
		if b.hasDefect(keepsWitness) {
			return nil
		}
		b.witnesses = slices.DeleteFunc(b.witnesses, func(m *machine) bool {
			if m.key == req.Key || m.lease == req.Lease {
				b.logf("%v is destroyed", m)
				m.health = gone
			}
			return m.health == gone
		})
		return nil
	})
}
