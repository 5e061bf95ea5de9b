//go:build proof

// This file follows the script of package members line by line, and speaks to its real handler. It has the loop that
// reports once in each interval, and member_loop_test.go has the present one.

package judge

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	memberInterval = 5 * time.Second
	checkLimit     = 10 * time.Second // of a health command
	stopLimit      = 2 * time.Minute  // from SIGTERM to SIGKILL
)

// member has the variables of the script. It counts time in reports.
type member struct {
	loaded bool
	told   map[string]string // the variables that the service has set

	hasStarted, hasServed bool
	rebooted              bool // the command has been started in an earlier boot
	lastCheck             string
	exits, status         int
	round, have, applied  string
	changing              string // the version that the change command applies, or ""

	handOver handOverState // empty until its first try
	try      *handOverTry  // or nil

	rest, wary, waited int

	wasStopped bool // by an order, and has not passed a check since
	loop       loop
	fetcher
}

// scriptFiles are what the script keeps on the disk.
type scriptFiles struct {
	hasStarted, hasServed bool
	isDone                bool
	hasData               bool // so it stays armed in a drain
	round                 string
	list                  string
	programFiles
}

// recall continues where an earlier boot has ended.
func (m *machine) recall() {
	m.told = map[string]string{}
	if !m.disk.hasStarted {
		return
	}
	m.hasStarted, m.rebooted, m.hasServed, m.round = true, true, m.disk.hasServed, m.disk.round
	if m.round != "" {
		m.told["next"], m.loop.cause = "unknown", "reboot"
	}
	if m.disk.isDone {
		m.exits, m.loop.cause = 1, "exit"
	}
	var own, needed []string
	var newest int
	for line := range strings.Lines(m.disk.list) {
		fields := strings.Fields(line)
		group, host, state := fields[0], fields[3], fields[4]
		attempt, _ := strconv.Atoi(fields[2])
		if newest = max(newest, attempt); group == string(m.group.spec.GroupID) {
			own = append(own, host)
		} else if state == "up" || state == "suspected" {
			needed = append(needed, host)
		}
	}
	m.told["own"] = "OWN=" + strings.Join(own, ",")
	if needs := m.group.needs; needs != nil {
		m.told["needed"] = "SWACTOR_HOSTS_" + strings.ToUpper(string(needs.spec.GroupID)) + "=" + strings.Join(needed, ",")
	}
	m.have = strconv.Itoa(newest) + "-disk"
	m.applied = m.have
}

// hasPresentScript reports whether a machine runs the present script. A reboot fetches that, which only tasks and new
// addresses rely on, so the other stories keep their script and their numbers.
func (w *world) hasPresentScript(m *machine) bool {
	return w.cluster.reportsNews || m.hasBooted && (w.hasTask() || w.cluster.addressesChange)
}

// runMember is one round of the script's loop.
func (w *world) runMember(m *machine) {
	if m.health != running || m.stopped || m.draining || w.over {
		return
	}
	if !m.loaded {
		_, m.loaded = w.postToKeeper(m, url.Values{"script": {"1"}})
		if m.loaded = m.loaded || m.hasBooted; m.loaded { // a later boot has a copy
			m.recall()
		}
		w.inThisBoot(m, 2*time.Second, func() { w.runMember(m) })
		return
	}
	if w.hasPresentScript(m) {
		w.runLoop(m)
		return
	}
	m.rest, m.wary = m.rest-1, m.wary-1
	switch w.attendCommand(m); {
	case m.command == nil:
	case m.command.hasExited:
		m.status = m.command.status
		m.command, m.exits, m.lastCheck, m.rest = nil, m.exits+1, "failed", 1
		if m.wary > 0 {
			m.rest = 3
		}
		m.wary = calmRounds
	case w.isHung(m):
		m.lastCheck = "failed"
		w.inThisBoot(m, checkLimit, func() { w.endRound(m, 0) })
		return
	default:
		w.check(m)
	}
	w.endRound(m, memberInterval)
}

func (w *world) check(m *machine) {
	if m.setsUp() {
		return
	}
	if !w.passesCheck(m) || !w.hasWorkingCheck(m) {
		m.lastCheck = "failed"
		return
	}
	m.lastCheck, m.hasServed, m.disk.hasServed, m.wasStopped = "passed", true, true, false
	w.notePass(m)
	w.createReady(m)
}

// endRound is the part of the loop after the health check.
func (w *world) endRound(m *machine, pause time.Duration) {
	if m.health != running || m.stopped || m.draining {
		return
	}
	w.finishChange(m)
	w.finishHandOver(m)
	pause = max(pause, w.askAndObey(m, m.report()))
	w.beginChange(m)
	w.followTurn(m)
	w.inThisBoot(m, pause, func() { w.runMember(m) })
}

// askAndObey sends a report, acts on the answer or its lack, and returns how long that takes.
func (w *world) askAndObey(m *machine, report memberReport) time.Duration {
	switch {
	case w.askKeeper(m, report):
		return w.obeyKeeper(m)
	case m.command != nil && w.cluster.defect == stopsWhenAlone:
		w.stopCommand(m, "the lack of an answer", false)
	case m.hasStarted && m.command == nil && m.told["next"] == "" && m.rest <= 0:
		m.told["founding"] = "0"
		w.startMember(m)
	}
	return 0
}

func (w *world) beginChange(m *machine) {
	if !w.cluster.hasChangeCommand(m.group.role) {
		isFromEarlierBoot := strings.HasSuffix(m.have, "-disk")                   // and the manual says not to act on such a list
		if m.applied = m.have; m.group.role == quorumRole && !isFromEarlierBoot { // its command watches the file
			w.prune(m)
		}
	} else if m.command != nil && !m.setsUp() && m.applied != m.have {
		m.changing = m.have
	}
}

func (w *world) finishChange(m *machine) {
	if m.changing != "" && w.applyChange(m) {
		m.applied = m.changing
	}
	m.changing = ""
}

func (w *world) createReady(m *machine) {
	if !m.joined {
		w.logf("%v is ready", m)
		m.joined = true
		w.phone(m)
	}
}

// A memberReport is the form that the script posts.
type memberReport = url.Values

func (m *machine) report() memberReport {
	flag := map[bool]string{true: "1"}
	return memberReport{"started": {flag[m.hasStarted]}, "served": {flag[m.hasServed]}, "running": {flag[m.command != nil]},
		"health": {m.lastCheck}, "exits": {strconv.Itoa(m.exits)}, "status": {strconv.Itoa(m.status)}, "round": {m.round}, "have": {m.have}, "applied": {m.applied},
		"handover": {string(cmp.Or(m.handOver, handOverIdle))}}
}

// askKeeper sends a report, and takes the answer if there is one.
func (w *world) askKeeper(m *machine, report memberReport) bool {
	delete(m.told, "swactor_release") // a start without an answer could have old secrets
	answer, ok := w.postToKeeper(m, report)
	if !ok {
		return false
	}
	why := m.told["why"]
	for _, name := range [...]string{"swactor_leave", "swactor_grace", "swactor_program", "swactor_ready"} {
		delete(m.told, name)
	}
	if !readAssignments(answer, m.told) {
		require.FailNow(w.t, "the script could not read this answer", answer)
	}
	if m.rebooted {
		m.told["founding"] = "0"
	}
	if m.have != m.told["version"] {
		m.have, m.disk.list = m.told["version"], m.told["list"]
	}
	if m.told["why"] != why && m.told["why"] != "" {
		w.logf("%v: %s", m, m.told["why"])
	}
	m.disk.hasData = m.disk.hasData || m.told["swactor_data"] != "" && w.hasPresentScript(m)
	w.takeLimits(m)
	w.noteReport(m, report)
	w.noteHeard(m, report)
	w.noteReturn(m)
	w.fillShards(m)
	return true
}

func (w *world) postToKeeper(m *machine, form url.Values) (string, bool) {
	if w.process == nil || !w.reachable(m) {
		return "", false
	}
	answer := httptest.NewRecorder()
	w.process.members.ServeHTTP(answer, &http.Request{Method: http.MethodPost, URL: new(url.URL), Header: m.header, Body: http.NoBody, Form: form, PostForm: form})
	synctest.Wait()
	w.transcribeAnswer(m, answer)
	lacksGroup := answer.Code == http.StatusNotFound && w.process.lacks[m.group]
	if !lacksGroup && !slices.Contains([]int{http.StatusOK, http.StatusUnauthorized, http.StatusServiceUnavailable}, answer.Code) {
		w.charge(failedRequest, "%v reports %v, and gets %q", m, form, answer.Body)
	}
	return answer.Body.String(), answer.Code == http.StatusOK
}

// readAssignments sets the variables of an answer, as a shell would. It reports whether the answer is whole.
func readAssignments(answer string, variables map[string]string) bool {
	rest, ok := strings.CutPrefix(answer, "# members\n")
	for ok && rest != "# end\n" {
		var name string
		name, rest, _ = strings.Cut(rest, "=")
		end := "\n"
		if strings.HasPrefix(rest, "'") {
			rest, end = rest[1:], "'\n"
		}
		variables[name], rest, ok = strings.Cut(rest, end)
	}
	return ok
}

// obeyKeeper follows an order, and returns how long that takes.
func (w *world) obeyKeeper(m *machine) time.Duration {
	if m.told["swactor_ready"] != "" && w.hasPresentScript(m) {
		w.createReady(m)
	}
	switch order := m.told["order"]; {
	case m.isStopping():
	case order == "stop" && m.command != nil && m.hasNewRelease():
		w.judgeSwitch(m)
		m.wasStopped = true
		return w.stopCommand(m, "a new release", true)
	case order == "stop" && m.command != nil && !m.group.role.hasRounds():
		isJustified := w.mayCure(m)
		m.wasStopped = true
		return w.stopCommand(m, "its failed checks", isJustified)
	case order == "stop" && m.command != nil:
		m.wasStopped = true
		return w.stopCommand(m, "the end of a round", w.mayEndRound(m))
	case order == "run" && m.command != nil && w.isStranded(m):
		w.judgeRestart(m)
		return w.stopCommand(m, "new addresses", w.mayRestartWorker(m))
	case order == "run" && m.isLateAt(w.now):
	case order == "run" && m.command == nil && (m.rest <= 0 || m.hasNewRelease()):
		w.startMember(m)
	case order == "wait" && (m.loop.due || !w.hasPresentScript(m)):
		if m.waited++; m.waited >= 120 {
			w.createReady(m)
		}
	}
	return 0
}

func (w *world) startMember(m *machine) {
	if w.hasPrograms() && !w.install(m) {
		return
	}
	if !m.hasStarted {
		m.applied = m.have
	}
	m.hasStarted, m.round, m.lastCheck = true, m.told["next"], ""
	m.disk.hasStarted, m.disk.isDone, m.disk.round, m.loop.cause = true, false, m.round, ""
	w.startCommand(m)
}

// stopCommand is the script's stop. It returns how long that takes.
func (w *world) stopCommand(m *machine, because string, isJustified bool) time.Duration {
	w.logf("%v stops its command because of %s", m, because)
	if !isJustified && w.commandRuns(m) {
		w.charge(stoppedCommand, "%v stops its command because of %s", m, because)
	}
	if w.hasPresentScript(m) && (m.round != "" || m.hasNewRelease()) {
		w.beginStop(m)
		return 0
	}
	took := w.signalCommand(m)
	if w.accepts(slowCommand, took > stopLimit) {
		took = stopLimit
	}
	m.command, m.lastCheck = nil, ""
	return took
}

// terminate is the SIGTERM of a drain. The script passes it on, and exits after the command.
func (w *world) terminate(m *machine) {
	if m.command != nil {
		w.logf("%v gets SIGTERM", m)
		m.busyUntil = w.now + w.signalCommand(m)
	} else if m.disk.isDone && m.loaded && w.hasPresentScript(m) {
		report := w.compose(m)
		if _, isHeard := w.postToKeeper(m, report); isHeard {
			w.noteHeard(m, report)
		}
	}
}

// isStranded reports whether the needed group is up, but at none of the addresses that the command got.
func (w *world) isStranded(m *machine) bool {
	if m.group.needs == nil || w.cluster.hasChangeCommand(m.group.role) || m.told["needed"] == m.command.given {
		return false
	}
	return !slices.ContainsFunc(w.machinesIn(m.told["needed"]), func(server *machine) bool { return slices.Contains(m.command.servers, server) })
}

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
	for line := range strings.Lines(m.disk.list) {
		if fields := strings.Fields(line); fields[0] == string(m.group.spec.GroupID) && fields[4] == "up" {
			up = append(up, w.machineAt(fields[3]))
		}
	}
	return up
}
