//go:build proof

// This file puts the real phonehome between the controller and the provider, and lets the
// machines speak its protocol as its script does.

package judge

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/relay"
	"github.com/swactor/provisioning/phonehome"
)

// home has the longest Interval, because reports are most of the cost of a run. Requests go
// straight to the handler, so nothing connects to the URL.
var home = phonehome.Config{URL: "https://judge.invalid/home", Secret: bytes.Repeat([]byte{1}, 32), Interval: 30 * time.Second}

// script is the state of the loop on a machine.
type script struct {
	header     http.Header // nil until the loop runs
	exitStatus string
	wasArmed   bool // for every boot, in this one
}

// homeBackend is phonehome, with notes of what the verdict has to know.
type homeBackend struct {
	*phonehome.Backend
	caller *process
}

func (p *process) newHomeBackend() homeBackend {
	var err error
	p.home, err = phonehome.New(homeProvider{backend{p.world, p}}, home)
	require.NoError(p.world.t, err)
	return homeBackend{p.home, p}
}

func (b homeBackend) BootstrapConvergenceObserved(ctx context.Context, req provisioning.BootstrapConvergenceObservedRequest) error {
	if w := b.caller.world; b.caller.leads() {
		w.noteReady(w.leases[req.Lease])
		w.noteTakenBack(w.leases[req.Lease])
	}
	return b.Backend.BootstrapConvergenceObserved(ctx, req)
}

func (b homeBackend) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	m := b.caller.world.leases[req.Lease]
	err := b.Backend.CheckNode(ctx, req)
	m.suspected = err != nil
	m.dismissed = m.dismissed || m.suspected && m.silentAt != 0 && !b.caller.world.isMember(m)
	return err
}

func (b homeBackend) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	defer b.ends(req.Lease)()
	return b.Backend.DrainNode(ctx, req)
}

func (b homeBackend) CancelBootstrap(ctx context.Context, req provisioning.CancelBootstrapRequest) error {
	defer b.ends(req.Lease)()
	return b.Backend.CancelBootstrap(ctx, req)
}

// ends notes a call that is to end an agent. Such a call waits for a report or a timer, so
// it has to take its turn before it returns.
func (b homeBackend) ends(lease provisioning.ProviderLeaseID) (takeTurn func()) {
	w := b.caller.world
	if b.caller.leads() {
		w.judgeLeaving(w.leases[lease])
		w.noteDrainCall(w.leases[lease])
	}
	return func() { w.takeTurn(string(lease)) }
}

// homeProvider is the provider as phonehome calls it.
type homeProvider struct{ backend }

// LookupEndpoint is also called when the wait of a drain has run out.
func (b homeProvider) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	b.takeTurn(string(req.Lease))
	return b.backend.LookupEndpoint(ctx, req)
}

// runScript reports once in each interval, for as long as the machine runs.
func (w *world) runScript(m *machine) {
	if m.health != running || w.over {
		return
	}
	if m.header == nil {
		m.header = http.Header{"Authorization": {"Bearer " + home.Credential(m.key)}}
	}
	w.inThisBoot(m, home.Interval, func() { w.runScript(m) })
	w.phone(m)
}

// state returns what the script has to say about its agent.
func (w *world) state(m *machine) string {
	switch {
	case m.isArmed(): // it no longer observes its agent
		return "ready"
	case m.stopped, m.draining && !w.busy(m):
		return "ended"
	case m.draining:
		return "draining"
	case m.joined:
		return "ready"
	}
	return "starting"
}

// fetchBadge asks for the loop before the first report. A machine that the service does not know by then goes on without
// a badge, like one of an earlier release.
func (w *world) fetchBadge(m *machine) {
	if m.hasFetchedLoop {
		return
	}
	answer := httptest.NewRecorder()
	w.process.homeHandler().ServeHTTP(answer, &http.Request{Method: http.MethodPost, Header: m.header, Body: io.NopCloser(strings.NewReader("script=1"))})
	synctest.Wait()
	m.badge, m.hasFetchedLoop = badgeIn(answer.Body.String()), true
}

func badgeIn(loop string) string {
	_, rest, _ := strings.Cut(loop, "\n"+relay.BadgeVariable+"=")
	badge, _, _ := strings.Cut(rest, "\n")
	return badge
}

// phone sends a report and obeys the answer. The script reports again after a change.
func (w *world) phone(m *machine) {
	if m.header == nil || w.process == nil || !w.reachable(m) {
		return
	}
	state, switches := w.state(m), m.switchFields()
	body := "agent=" + string(m.lease) + "&state=" + state + "&status=" + m.exitStatus
	if w.fetchBadge(m); m.badge != "" {
		body += "&badge=" + m.badge
	}
	if w.hasReserve {
		body += switches
	}
	if w.cluster != nil {
		body += m.bootFields()
	}
	if w.setupRuns(m) {
		body += "&runs=cloud-init"
	}
	if m.endsAt != 0 {
		body += fmt.Sprintf("&ends=%.0f", math.Ceil((m.endsAt - w.now).Seconds()))
		m.announced = m.announced || m.joined
	}
	answer := httptest.NewRecorder()
	w.process.homeHandler().ServeHTTP(answer, &http.Request{Method: http.MethodPost, Header: m.header, Body: io.NopCloser(strings.NewReader(body))})
	synctest.Wait()
	w.transcribeAnswer(m, answer)
	if answer.Code != http.StatusOK {
		w.charge(failedRequest, "%v reports %q, and gets %q", m, body, answer.Body)
	}
	order := strings.TrimSpace(answer.Body.String())
	if strings.HasPrefix(order, "every-boot\n") {
		m.wasArmed, m.startsAtBoot, order = true, true, "run"
	} else if order == "drain" || order == "stop" {
		m.startsAtBoot = m.startsAtBoot && m.model.HasData
	}
	// The order to drain a member may be withdrawn before it arrives, as in a network cut. That member counts for the majority
	// again, and its next drain is judged like a first one.
	if order == "run" && m.letGoBy == w.process && !m.draining {
		m.letGoBy = nil
	}
	switch w.obeySwitch(m, order); {
	case state == "ended":
		if order == "run" && m.missedAt == 0 { // the library knows of the exit
			m.missedAt = w.uptime
		}
	case order == "run" && !m.started:
		w.startAgent(m)
	case order == "drain" && !m.draining:
		if w.isPlainQueue() && !w.isMember(m) {
			w.signalWorker(m)
		}
		w.noteAnsweredDrain(m)
		if w.endProgram(m, func() { m.draining = true }); !m.joined && w.busy(m) {
			w.verdict.seen["drain of a job before ready"]++
		}
		w.terminate(m)
	case order == "stop":
		w.stop(m, provisioning.CancelBootstrap)
	}
	if w.state(m) != state || m.switchFields() != switches {
		w.after(time.Second, func() { w.phone(m) })
	}
}

// startAgent starts an agent, which may register with its scheduler and get a job well
// before it creates the file "ready".
func (w *world) startAgent(m *machine) {
	m.started = true
	if w.isMember(m) {
		w.inThisBoot(m, m.between(time.Second, time.Minute), func() { w.runMember(m) })
		return
	}
	boot := m.between(20*time.Second, 3*time.Minute)
	if m.starts > 0 { // all is installed
		boot /= 10
	}
	w.inThisBoot(m, boot, func() { w.join(m) })
	if !w.takesEarly {
		return
	}
	w.after(m.between(0, boot), func() {
		if w.reachable(m) && !m.draining && !m.stopped {
			w.logf("%v takes a job before it is ready", m)
			w.verdict.seen["job before ready"]++
			m.busyUntil = w.now + m.between(time.Minute, longestJob)
		}
	})
}
