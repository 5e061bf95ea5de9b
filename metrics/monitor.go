// This file keeps the status of a process that drives its run only at times.

package metrics

import (
	"sync/atomic"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

// Monitor has the status of a run in a process that may stand by. Exporters need a function
// that always has a status, but such a process has a controller only while it leads. With an
// empty status instead, an outage of the store would look like an idle cluster.
//
// Pass the Status method to the exporter, and the Monitor to pgstore.Config, which keeps it
// current. If you elect a leader yourself, call Lead and StandBy.
//
// The zero value stands by. All methods are safe for concurrent use. Those of a nil Monitor
// change nothing.
type Monitor struct {
	role atomic.Pointer[role]
}

// role is what a process does.
type role struct {
	controller *provisioning.Controller // nil in a standby
	storeError string
}

// Lead says that this process drives the run with c.
func (m *Monitor) Lead(c *provisioning.Controller) { m.set(role{controller: c}) }

// StandBy says that this process has no controller. err is why it cannot use the store, or nil
// if it only waits for its turn.
func (m *Monitor) StandBy(err error) {
	var r role
	if err != nil {
		r.storeError = err.Error()
	}
	m.set(r)
}

func (m *Monitor) set(r role) {
	if m != nil {
		m.role.Store(&r)
	}
}

// Status returns the status of the controller while this process leads. Otherwise the status
// has Standby set, and its StoreErr repeats the error of the last call of StandBy.
//
// The counts are those of the status page. Unlike in [provisioning.Controller.Status], a machine is not ready or up while
// it seems lost, or while package members knows that its command does not work. A failing command counts as suspected.
func (m *Monitor) Status() provisioning.Status {
	standby := provisioning.Status{Standby: true}
	switch r := m.role.Load(); {
	case r == nil:
	case r.controller != nil:
		return core.WorkingStatus(r.controller)
	default:
		standby.Driver.StoreError = r.storeError
	}
	return standby
}
