// This file boots a machine, and plays the script of package phonehome.

package memberworld

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/memberscript"
)

// BootTime is the time from a create to the first report.
const BootTime = 2 * time.Minute

// State is what the script of phonehome reports.
type State string

// The states of a boot, in their order.
const (
	Starting State = "starting"
	Ready    State = "ready"
	Draining State = "draining"
	Ended    State = "ended"
)

// Guest is a pointer to a [Machine], or to a type that embeds one.
type Guest interface{ machine() *Machine }

// Machine is a machine with its scripts.
type Machine struct {
	memberscript.Script
	Key            provisioning.ExternalKey
	Spec           provisioning.LogicalNodeSpec
	Host           string // its first address
	State          State
	BootID         string // empty in the first boot
	TermAt, GoneAt time.Time
	EveryBoot      bool // it reports that its scripts start again after a reboot

	Off         bool   // nothing runs on it. Its provider knows that only after SwitchOff
	Cut         bool   // it cannot reach the service
	NewHost     string // the address that its provider has given it in place of Host
	IgnoresTerm bool   // its command runs on in a drain
	StopsSlowly bool   // its command stops working in a drain, but does not exit

	bearer        string
	reboots       int
	isSwitchedOff bool
	mayRun        bool // it has had the order run
	isDisarmed    bool // a reboot starts nothing
}

// Commands say what runs on the machines. By default, each command is healthy, and runs until SIGTERM.
type Commands[M Guest] struct {
	// Exit and then Healthy are asked in each interval in which a command runs.
	Exit    func(M) (status int, exits bool)
	Healthy func(M) bool
	// IsStranded is as in [memberscript.Surroundings]. The default is true, which is right for needed groups of one machine.
	IsStranded func(M) bool
	// Work is called in each interval, even in a drain, which lasts while the machine is busy.
	Work func(M) (isBusy bool)
	// Step is an interval of the script that phonehome has started. The default is [World.StepMember].
	Step func(M)
}

func (m *Machine) machine() *Machine { return m }

// Is reports whether the slot of the machine begins with a prefix.
func (m *Machine) Is(prefix string) bool { return strings.HasPrefix(string(m.Key.Node), prefix) }

// IsGone reports whether the machine has been destroyed or taken away.
func (m *Machine) IsGone() bool { return !m.GoneAt.IsZero() }

// Alive reports whether its command runs.
func (m *Machine) Alive() bool { return m.Running && !m.Off && !m.IsGone() }

// SwitchOff cuts the power. The machine keeps its disk, and is listed as dead.
func (m *Machine) SwitchOff() { m.Off, m.isSwitchedOff, m.Running = true, true, false }

// SwitchOn begins a new boot, which takes no time.
func (m *Machine) SwitchOn() {
	m.reboots++
	m.Off, m.isSwitchedOff, m.State, m.BootID = false, false, Starting, fmt.Sprint("b", m.reboots)
	m.isDisarmed = m.isDisarmed && !m.HasData
	m.BeginBoot()
}

// uptime gives each machine a clock of its own.
func (m *Machine) uptime(at time.Time) time.Duration {
	return time.Duration(at.UnixMilli()%1e10+123450*int64(m.Key.Attempt%1000)) * time.Millisecond
}

// latency lets two in three reports travel for up to a second.
func (m *Machine) latency() time.Duration {
	if time.Now().Unix()%3 == 0 {
		return 0
	}
	draw := fnv.New32()
	fmt.Fprint(draw, m.Key, time.Now().Unix())
	return time.Duration(draw.Sum32()%1000) * time.Millisecond
}

func (w *World[M]) rent(c fakebackend.Call) {
	const commandArg = 5 // in the result of members.Boot
	guest := w.newMachine()
	m := guest.machine()
	m.Key, m.Spec, m.State, m.bearer = c.Key, c.Spec, Starting, "Bearer "+Home.Credential(c.Key)
	m.LacksCommand, m.Signature = len(c.Spec.Boot.Args) == commandArg, fmt.Sprint(uint64(c.Key.Attempt))
	m.Uptime, m.Latency = m.uptime, m.latency
	m.IsStranded = func() bool { return w.IsStranded(guest) }
	m.Transfer = func(query, body string) (string, bool) {
		isUp := w.Routes != nil
		return w.Post(guest, "/home/members?"+query, body), isUp
	}
	w.Machines = append(w.Machines, guest)
	go w.run(guest)
}

func (w *World[M]) run(guest M) {
	m := guest.machine()
	time.Sleep(BootTime + time.Duration(m.Key.Attempt%1000)*time.Millisecond) // so that the machines report in a fixed order
	for _, listed := range w.Cloud.Machines() {
		if listed.Key == m.Key {
			w.Do(func() { m.Host = listed.Endpoint.Host })
		}
	}
	for w.step(guest) {
		time.Sleep(memberscript.Interval)
	}
}

// step is one interval of a machine. It reports whether there is a next one.
func (w *World[M]) step(guest M) bool {
	w.Lock()
	defer w.Unlock()
	m := guest.machine()
	switch {
	case w.isOver, m.IsGone():
		return false
	case m.Off, m.isDisarmed && m.State == Starting:
		return true
	}
	m.obey(strings.TrimSpace(w.Post(guest, "/home", m.report())))
	switch isBusy := w.Work(guest) || m.IgnoresTerm; {
	case m.State == Draining && !isBusy:
		m.end()
	case m.mayRun && !m.isLeaving():
		w.Step(guest)
	}
	return true
}

func (m *Machine) isLeaving() bool { return m.State == Draining || m.State == Ended }

func (m *Machine) report() string {
	form := "agent=a&state=" + string(m.State) + "&boot_id=" + m.BootID
	if m.EveryBoot {
		form += fmt.Sprint("&every_boot=done&boot=", min(1+m.reboots, 2))
	}
	if m.State == Ended {
		form += "&status=143"
	}
	return form
}

func (m *Machine) obey(order string) {
	switch {
	case order == "run":
		m.mayRun = true
	case order == "stop":
		m.end()
	case order == "drain" && !m.isLeaving():
		m.State, m.TermAt, m.isDisarmed = Draining, cmp.Or(m.TermAt, time.Now()), true
	}
}

func (m *Machine) end() {
	m.State, m.Running, m.isDisarmed = Ended, false, true
	if m.StopsSlowly {
		m.State = Draining
	}
}

// StepMember is an interval of the script of package members.
func (w *World[M]) StepMember(guest M) {
	m := guest.machine()
	m.Features = w.Script
	if m.Tick(); m.Running {
		if status, exits := w.Exit(guest); exits {
			m.Exit(status)
		} else {
			m.Check(w.Healthy(guest))
		}
	}
	m.Talk(func(form url.Values) (string, bool) { return w.post(m, "/home/members", "", form), false })
	if m.Ready && m.State == Starting {
		m.State = Ready
	}
	if m.HasExpired() {
		m.Off, m.GoneAt = true, time.Now()
		go w.Cloud.Remove(m.Key.Node) // without the lock
	}
}

// Post sends a request in the name of a machine, and returns "" if that fails. Call it with the lock, which it releases meanwhile.
func (w *World[M]) Post(guest M, path, body string) string {
	return w.post(guest.machine(), path, body, nil)
}

// post takes a body, or a form. The time to encode and parse that would add up over the hours of a story.
func (w *World[M]) post(m *Machine, path, body string, form url.Values) string {
	routes := w.Routes
	if routes == nil || m.Cut {
		return ""
	}
	w.Unlock()
	defer w.Lock()
	r, err := http.NewRequest(http.MethodPost, path, strings.NewReader(body))
	if err != nil {
		w.T.Error(err)
		return ""
	}
	r.Form, r.PostForm = form, form
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Authorization", m.bearer)
	answer := httptest.NewRecorder()
	if routes.ServeHTTP(answer, r); answer.Code != http.StatusOK {
		return ""
	}
	return answer.Body.String()
}
