//go:build proof

// This file runs the model of package scriptmodel on the machines of a cluster. The model decides what the script reports
// and does, and the judge plays its processes and its network. The requests go to the real handler of package members.

package judge

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
)

const memberInterval = scriptmodel.Interval

// These are counted in verdict.seen.
const (
	newsReport    incident = "report between two intervals"
	earlyAnswer   incident = "held report that ends with a new order"
	earlierReport incident = "report from the script of an earlier release"
	curedCommand  incident = "restart of a command that fails its checks"
)

// member has the processes of the script other than its command. An instant of 0 means that the process does not run.
type member struct {
	loaded bool // the script runs
	isIdle bool // otherwise it waits for a check, or for its command to stop
	idles  int  // counts its waits, so that only the last one is ended

	probeEndsAt, changeEndsAt time.Duration
	try                       *handOverTry // or nil
	fetches                   bool
}

// runMember fetches the script, and starts it. A later boot has a copy, and gets the present script if the service answers.
func (w *world) runMember(m *machine) {
	if !w.loops(m) {
		return
	}
	next := w.runMember
	if _, isFetched := w.postToKeeper(m, url.Values{"script": {"1"}}); isFetched || m.hasBooted {
		m.loaded, next = true, w.runPass
		m.model.IsEarlier, m.model.HasChange = w.cluster.earlierScript && !m.hasBooted, w.cluster.hasChangeCommand(m.group.role)
		m.model.Recall(string(m.group.spec.GroupID))
	}
	w.inThisBoot(m, 2*time.Second, func() { next(m) })
}

// loops reports whether the script of a machine runs.
func (w *world) loops(m *machine) bool {
	return m.health == running && !m.stopped && !m.draining && !w.over
}

// runPass tells the script what has become of its command.
func (w *world) runPass(m *machine) {
	if !w.loops(m) {
		return
	}
	m.isIdle = false
	if m.model.BeginPass(w.now); m.isStopping() {
		w.followStop(m)
	}
	switch w.attendCommand(m); {
	case m.command == nil:
	case m.command.hasExited:
		w.noteEndOfCommand(m)
	case m.setsUp():
	case m.model.SetsUp:
		m.model.FinishSetup(w.now)
		w.beginProbe(m, m.model.FirstProbe())
	case m.model.Probes:
		w.followProbe(m)
	case !m.model.Due:
	case w.isHung(m):
		m.model.Check(false, w.now)
		w.inThisBoot(m, scriptmodel.CheckLimit, func() { w.talk(m) })
		return
	default:
		w.check(m)
	}
	w.talk(m)
}

func (w *world) check(m *machine) {
	passes := w.passesCheck(m) && w.hasWorkingCheck(m)
	if m.model.Check(passes, w.now); passes {
		w.notePass(m)
		w.createReady(m)
	}
}

// beginProbe checks the command in the background, after a delay.
func (w *world) beginProbe(m *machine, delay time.Duration) {
	if m.probeEndsAt = w.now + delay; w.isHung(m) {
		m.probeEndsAt += scriptmodel.CheckLimit
	}
}

func (w *world) followProbe(m *machine) {
	if w.now < m.probeEndsAt {
		return
	}
	if w.check(m); m.model.Probes {
		w.beginProbe(m, time.Second)
	}
}

func (w *world) createReady(m *machine) {
	if !m.joined {
		w.logf("%v is ready", m)
		m.joined = true
		w.phone(m)
	}
}

// talk is the part of a pass after the health check.
func (w *world) talk(m *machine) {
	if !w.loops(m) {
		return
	}
	if m.changeEndsAt != 0 && w.now >= m.changeEndsAt {
		m.changeEndsAt = 0
		m.model.FinishChange(w.applyChange(m), "")
	}
	w.finishHandOver(m)
	var took time.Duration
	switch {
	case !m.model.BeginReport():
	case m.model.MayHold():
		w.holdReport(m)
		took = w.obeyKeeper(m)
	case w.askKeeper(m), m.command == nil, w.cluster.defect != stopsWhenAlone:
		took = w.obeyKeeper(m)
	default:
		w.stopCommand(m, "the lack of an answer", false)
	}
	if w.keepDeadline(m); took > 0 {
		w.inThisBoot(m, took, func() { w.endPass(m) })
		return
	}
	w.endPass(m)
}

// endPass starts what runs in the background, and waits until something ends.
func (w *world) endPass(m *machine) {
	if !w.loops(m) {
		return
	}
	w.beginFetch(m)
	w.beginChange(m)
	w.followTurn(m)
	next := m.model.NextPass(w.now)
	if m.idles++; !m.model.IsEarlier {
		next, m.isIdle = min(next, m.nextEndOfProcess()), true
	}
	w.passAfter(m, max(0, next-w.now))
}

// nextEndOfProcess returns the first instant at which a process of the script is known to end, or to have ended.
func (m *machine) nextEndOfProcess() time.Duration {
	next := cmp.Or(m.changeEndsAt, forever)
	if m.try != nil {
		next = min(next, m.try.endsAt)
	}
	if m.model.Probes && !m.model.SetsUp {
		next = min(next, m.probeEndsAt)
	}
	if m.isStopping() {
		next = min(next, m.command.stopsAt)
	}
	if m.command != nil && (m.command.hasExited || m.model.SetsUp && !m.command.setsUp) {
		return 0
	}
	return next
}

// wakeLoop ends the wait of an idle script, because one of its processes has ended.
func (w *world) wakeLoop(m *machine) {
	if m.isIdle {
		w.passAfter(m, 0)
	}
}

func (w *world) passAfter(m *machine, delay time.Duration) {
	idles := m.idles
	w.inThisBoot(m, delay, func() {
		if m.idles == idles {
			m.idles++
			w.runPass(m)
		}
	})
}

func (w *world) beginChange(m *machine) {
	if m.model.BeginChange() {
		m.changeEndsAt = w.now + time.Second
	}
	// Without a change command, a database watches the file. The manual says not to act on a list from an earlier boot.
	if !m.model.HasChange && m.group.role == quorumRole && !strings.HasSuffix(m.model.Have, "-disk") {
		w.prune(m)
	}
}

// A memberReport is the form that the script posts.
type memberReport = url.Values

func (w *world) compose(m *machine) memberReport {
	var timer *time.Duration
	if m.hasTimer {
		timer = new(max(m.timeLeft, 0))
	}
	const mostFields = 16
	form, values := make(memberReport, mostFields), make([]string, 0, mostFields)
	m.model.FillReport(w.now, timer, func(name, value string) {
		values = append(values, value)
		form[name] = values[len(values)-1:]
	})
	if m.model.IsEarlier {
		w.verdict.seen[earlierReport]++
	} else if !m.model.Due {
		w.verdict.seen[newsReport]++
	}
	return form
}

// askKeeper sends a report, and takes the answer if there is one.
func (w *world) askKeeper(m *machine) bool {
	report, why := w.compose(m), m.model.Told["why"]
	answer, isAnswered := w.postToKeeper(m, report)
	if m.model.Hear(answer, w.now) != isAnswered {
		require.FailNow(w.t, "the script could not read this answer", answer)
	}
	if !isAnswered {
		return false
	}
	if now := m.model.Told["why"]; now != why && now != "" {
		w.logf("%v: %s", m, now)
	}
	if left, isNew := m.model.Timer(); isNew {
		m.timeLeft = left
	}
	w.noteReport(m, report)
	w.noteHeard(m, report)
	w.noteReturn(m)
	w.fillShards(m)
	return true
}

func (m *machine) request(form url.Values) *http.Request {
	return &http.Request{Method: http.MethodPost, URL: new(url.URL), Header: m.header, Body: http.NoBody, Form: form, PostForm: form}
}

func (w *world) postToKeeper(m *machine, form url.Values) (string, bool) {
	if w.process == nil || !w.reachable(m) {
		return "", false
	}
	answer := httptest.NewRecorder()
	w.process.members.ServeHTTP(answer, m.request(form))
	synctest.Wait()
	w.transcribeAnswer(m, answer)
	if answer.Code == http.StatusServiceUnavailable {
		w.noteCheck(m, form)
	}
	lacksGroup := answer.Code == http.StatusNotFound && w.process.lacks[m.group]
	if !lacksGroup && !slices.Contains([]int{http.StatusOK, http.StatusUnauthorized, http.StatusServiceUnavailable}, answer.Code) {
		w.charge(failedRequest, "%v reports %v, and gets %q", m, form, answer.Body)
	}
	return answer.Body.String(), answer.Code == http.StatusOK
}

// holdReport sends a report in the background.
func (w *world) holdReport(m *machine) {
	form, p, boot := w.compose(m), w.process, m.stops
	if p == nil || !w.reachable(m) {
		m.model.Rouse()
		return
	}
	w.noteReport(m, form)
	spawn(func() {
		answer := httptest.NewRecorder()
		p.members.ServeHTTP(answer, m.request(form))
		w.post("hold "+string(m.lease), func() {
			w.transcribeAnswer(m, answer)
			isSame := answer.Body.String() == "# same\n" && w.process == p
			if isSame && m.stops == boot && form.Get("round") == string(m.model.Round) {
				w.noteHeard(m, form)
			}
			if m.stops != boot || isSame && w.reachable(m) {
				return
			}
			if answer.Code == http.StatusOK && w.process == p {
				w.verdict.seen[earlyAnswer]++
			}
			m.model.Rouse()
			w.wakeLoop(m)
		})
	})
}

// hasServed reports whether the script of a machine runs, and says that its command has passed a check.
func (m *machine) hasServed() bool { return m.loaded && m.model.Served }

// hasPassed reports whether the last check of a machine has passed.
func (m *machine) hasPassed() bool { return m.model.Health == scriptmodel.Passed }

// machinesIn returns the machines whose addresses a variable has, including those that are gone.
func (w *world) machinesIn(variable string) (found []*machine) {
	variable, _, _ = strings.Cut(variable, "SWACTOR_COUNT=") // a task gets that with the addresses of its own group
	_, hosts, _ := strings.Cut(strings.TrimSpace(variable), "=")
	for host := range strings.FieldsFuncSeq(hosts, func(r rune) bool { return r == ',' }) {
		found = append(found, w.machineAt(host))
	}
	return found
}

// listedAsUp returns the members of its own group that the last list of a machine calls up.
func (w *world) listedAsUp(m *machine) (up []*machine) {
	for line := range strings.Lines(m.model.List) {
		if fields := strings.Fields(line); fields[0] == string(m.group.spec.GroupID) && fields[4] == "up" {
			up = append(up, w.machineAt(fields[3]))
		}
	}
	return up
}
