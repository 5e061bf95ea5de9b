// This file says why the service and its machines are not in touch.

package leader

import (
	"errors"
	"fmt"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/contrib/sshboot/sshlink"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// usualBoot is more than a stock image needs to run its user data.
const usualBoot = 3 * time.Minute

// LinkErr is [sshlink.Links.Err]. It returns nil if the machines dial the service.
func (t *Term) LinkErr(bootTime time.Duration) error {
	if t.links == nil {
		return nil
	}
	return t.links.Err(bootTime)
}

// isAbsent reports whether the loop is stopped until this host is online again.
func (t *Term) isAbsent() bool { return errors.Is(t.LinkErr(0), sshlink.ErrAbsent) }

// OrAbsence returns the error of a command that needs the loop, or the better reason that this host is offline.
func (t *Term) OrAbsence(err error) error {
	if t.isAbsent() {
		return sshlink.ErrAbsent
	}
	return err
}

func (l *Leader) contactFindings(t *Term, now time.Time) []findings.Finding {
	switch err := t.LinkErr(usualBoot); {
	case errors.Is(err, sshlink.ErrAbsent):
		return []findings.Finding{{Subject: "offline", Err: err}}
	case err != nil:
		return []findings.Finding{{Subject: "home.via", Err: err}}
	case t.links == nil && !l.hasHeard.Load() && t.awaitsFirstReport(now):
		return []findings.Finding{{Subject: "first report", Err: fmt.Errorf("no machine has reached this service yet; unless their user data is still running, "+
			`check that the image has cloud-init and curl, and that they reach %s through every firewall, or write "home: {via: ssh}"`, t.Fleet.File.Home.URL)}}
	}
	return nil
}

// awaitsFirstReport reports whether no machine has been in touch, although one has had the time.
func (t *Term) awaitsFirstReport(now time.Time) (isLate bool) {
	for _, slot := range t.Billed() {
		n := lifecycle.InSlot(t.Driver(), slot.Key.Node)
		if n.Boot.InTouch || !n.ReadyAt.IsZero() {
			return false
		}
		isLate = isLate || n.IsBooting() && now.Sub(n.Create.At) >= 2*usualBoot
	}
	return isLate
}
