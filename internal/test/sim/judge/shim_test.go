//go:build proof

// This file lets the machines speak the protocol of the shim of package agents.

package judge

import (
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/swactor/provisioning/agents"
)

// shim is the state of the shim on a machine, and of the agent under it.
type shim struct {
	agentName   string // empty until it has its variables
	agentExited bool   // after its job, or at once if its image is bad
	hangs       bool
	superseded  bool // an agent with another image has been connected in its lifetime
	secrets     int  // answers with variables, including lost ones
	reports     int  // that have begun; only the last has a successor
	connectedAt time.Duration
	busySince   time.Duration // when it last got a job while it had none
	leftSilent  bool          // it did not report when it began to leave, so it does not leave for a rollout
	seemedIdle  bool          // its drain began before it had a job, or before a survey could show that
	jobListed   bool          // a survey has shown its job
	bootFor     time.Duration // from the create until the agent has connected, without the wait for the variables
}

func (w *world) startShim(m *machine) {
	m.bootFor = w.now - m.createdAt
	w.reportAgent(m)
}

var (
	answerPattern = regexp.MustCompile(`(?s)^(\w+) ([\d.]+)\n(.*)# end\n$`)
	exportPattern = regexp.MustCompile(`(?m)^export (\w+)='(.*)'\n`)
)

// A shimAnswer is what the service says to a report.
type shimAnswer struct {
	order     string // empty if no answer has come
	pause     time.Duration
	variables map[string]string
	hasLoop   bool // it has shell code besides the variables
}

var noAnswer = shimAnswer{pause: home.Interval}

func readAnswer(text string) shimAnswer {
	parts := answerPattern.FindStringSubmatch(text)
	if parts == nil { // the process does not serve yet, or no longer
		return noAnswer
	}
	pause, _ := time.ParseDuration(parts[2] + "s") // the pattern has checked it
	answer := shimAnswer{order: parts[1], pause: pause}
	if parts[3] != "" {
		answer.variables, answer.hasLoop = map[string]string{}, exportPattern.ReplaceAllString(parts[3], "") != ""
		for _, export := range exportPattern.FindAllStringSubmatch(parts[3], -1) {
			answer.variables[export[1]] = export[2]
		}
	}
	return answer
}

// reportAgent sends a report, obeys the answer, and repeats that until the shim ends.
func (w *world) reportAgent(m *machine) {
	if m.draining && m.leftJobs { // SIGTERM ends the shim, and no agent waits for the jobs
		w.exit(m, m.agentStatus)
	} else if m.draining && w.busy(m) && w.scheduler.drain != onlyLooks && !w.mayEndOrphanedJob(m) {
		w.charge(killedJob, "SIGTERM ends a job on %v", m)
	}
	if w.over || m.health != running || !m.joined || m.stopped || m.draining && (!w.busy(m) || w.isPlainQueue()) {
		return
	}
	m.reports++
	this, report := m.reports, w.agentReport(m)
	unlessSuperseded := func(pause time.Duration, do func()) {
		w.after(pause, func() {
			if m.reports == this {
				do()
			}
		})
	}
	again := func(pause time.Duration) { unlessSuperseded(pause, func() { w.reportAgent(m) }) }
	if w.during(slowProbes) && w.scheduler.probes && m.agentName != "" { // its result is that old when it arrives
		w.verdict.seen["slow probe"]++
		unlessSuperseded(m.between(10*time.Second, 50*time.Second), func() { w.sendReport(m, report, again) })
		return
	}
	w.sendReport(m, report, again)
}

func (w *world) sendReport(m *machine, report string, again func(pause time.Duration)) {
	w.postReport(m, report, func(answer shimAnswer, lost bool) { again(w.obey(m, answer, lost)) })
}

// postReport sends a report, and passes the answer on. That is lost if its process has ended meanwhile.
func (w *world) postReport(m *machine, report string, take func(answer shimAnswer, lost bool)) {
	p := w.process
	if p == nil || !w.reachable(m) {
		take(noAnswer, true)
		return
	}
	m.probeSawJob = m.probeSawJob || w.serves() && m.jobListed && strings.HasSuffix(report, "probe=0")
	request := &http.Request{Method: http.MethodPost, Header: m.header.Clone(), Body: io.NopCloser(strings.NewReader(report))}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	spawn(func() {
		answer := httptest.NewRecorder()
		agents.Handler(p.home.Authenticate, p.scalers...).ServeHTTP(answer, request)
		w.post("shim "+string(m.lease), func() {
			w.transcribeAnswer(m, answer)
			take(readAnswer(answer.Body.String()), !p.leads())
		})
	})
}

func (w *world) agentReport(m *machine) string {
	report := "state=running"
	switch {
	case m.agentName == "":
		return "state=waiting"
	case m.agentExited:
		report = "state=exited&status=" + strconv.Itoa(m.agentStatus)
	}
	return report + w.probeField(m)
}

func (w *world) probeField(m *machine) string {
	switch {
	case !w.scheduler.probes:
		return ""
	case w.busy(m):
		return "&probe=0"
	}
	return "&probe=1"
}

func (w *world) losesAnswer() bool { return w.suffers(systemLosesAnswers) && w.random.IntN(2) == 0 }

// obey returns the pause until the next report.
func (w *world) obey(m *machine, answer shimAnswer, lost bool) time.Duration {
	if answer.order == "" {
		return answer.pause
	}
	order, name, lost := answer.order, answer.variables["AGENT_NAME"], lost || w.losesAnswer()
	if order == "run" {
		w.judgeHandout(m)
		if m.secrets++; m.secrets > 1 {
			w.charge(secondSecret, "%v gets its variables again", m)
		}
		if m.spent = lost; lost {
			w.verdict.seen["lost variables"]++
		}
	}
	if order == "run" && !lost && w.namesAgents() {
		w.judgeLoan(m, name)
	}
	switch {
	case lost:
	case order == "run" && w.refuses(m):
		m.agentName = name
		return 0
	case order == "run" && m.image.flaw == doesNothing:
		m.agentName, m.agentExited = name, true
		return 0
	case order == "run" && w.needsHead():
		m.agentName, m.worker.hasLoop = name, answer.hasLoop
		w.startWorker(m, answer.variables)
		return 0
	case order == "run":
		m.agentName = name
		delay := m.between(time.Second, 40*time.Second)
		m.bootFor += delay
		w.after(delay, func() { w.connect(m) })
		return 0
	case order == "exit":
		w.exit(m, m.agentStatus)
	}
	return max(answer.pause, 5*time.Second) // which is faster to simulate
}

// connect registers an agent, or connects it to the registration that Enroll has made.
func (w *world) connect(m *machine) {
	switch r := w.system.registrations[m.agentName]; {
	case !m.takesJobs(), m.image.flaw == neverConnects, r == nil && w.pool.MaxUses == 1:
		return
	case w.namesAgents():
		if !w.connectByName(m) {
			return
		}
	case r == nil:
		w.register(m.agentName, &registration{machine: m})
	default:
		r.machine = m
	}
	w.logf("%v connects", m)
	m.connectedAt, m.idleAt = w.now, w.now
	if w.deafensNext {
		w.makeDeaf(m)
	}
	if m.image.flaw == agentsHang {
		w.strikeAfter(m.between(2*time.Minute, 8*time.Minute), m, func() { w.hang(m) })
	}
	w.attendAll()
}
