//go:build scripts

package members

import (
	"fmt"
	"maps"
	"net/url"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
)

// Both get the same answers, and have to come to the same report. So a new field of the script fails here until the model has it.
func TestScript_AgreesWithItsModel(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		w := newTwins(r, programs.Definition{})
		w.step("it has nothing to start", "order=run", nil)
		w.step("it starts", "swactor_release=a\nfounding=1", nil)
		w.step("it starts alone after a reboot", "", w.reboot)
		w.step("it stops", "order=stop\nversion=2-b", nil)
		w.step("it starts with secrets, and founds nothing after a reboot", "swactor_release=b\nsecrets=A=b\nfounding=1", nil)
		w.step("it needs them after a reboot", "", w.reboot)
		w.step("it starts a round", "next=1-a\nswactor_outputs=x", nil)
		w.step("it needs an order after an exit", "", w.exit(7))
		w.step("it starts the next round", "next=2-a", nil)
		w.step("it blames a reboot", "", w.reboot)
		w.step("it starts the third round", "next=3-a\nswactor_left=600", nil)
		w.step("it keeps a deadline", "next=3-a\nswactor_left=-10", nil)
		w.step("it starts without one", "next=4-a", nil)
		w.step("it succeeds", "", w.exit(0))
		w.step("it remembers that after a reboot", "", w.reboot)
	})
}

func TestScript_AgreesWithItsModelOnListsAndHooks(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		list := func(version, hosts string) string {
			return fmt.Sprintf("version=%s\nneeded='SWACTOR_HOSTS_HEAD=%s'\nlist='db 0 1 host up\nhead 0 1 c suspected\nhead 1 1 d up\nhead 2 1 e down\n'\n",
				version, hosts)
		}
		w := newTwins(r, programs.Definition{})
		w.step("it starts", list("1-b", "a,b")+"swactor_release=a", nil)
		w.step("it keeps one address", list("1-c", "b,c"), nil)
		w.step("it starts again without any", list("1-d", "d"), nil)
		w.step("it takes the addresses from its disk", "", w.reboot)
		w.step("its hand-over fails", list("1-d", "d")+"swactor_leave=false", nil)
		w.step("its hand-over succeeds", list("1-d", "d")+"swactor_leave=true", nil)
		w.step("its turn ends", list("1-d", "d"), nil)
		w.offer(programs.Definition{Change: []string{"false"}})
		w.step("it gets a change command", list("1-d", "d"), nil)
		w.step("that fails, and it runs on", list("1-e", "e"), nil)
		w.step("it lets its reports be held", list("1-e", "e")+"swactor_ticket=t", nil)
	})
}

func TestScript_AgreesWithItsModelOnSetups(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		w := newTwins(r, programs.Definition{Setup: shellWords(gatedExit)})
		w.step("a founder begins its setup", "swactor_release=a\nfounding=1", nil)
		w.step("that fails", "order=wait", w.exit(3))
		w.step("it tries again", "founding=0", nil)
		w.step("it is still a founder", "founding=0", w.exit(0))
	})
}

const gatedExit = gate + `rm -f "$OUT/open"; exit $(cat "$OUT/status")`

// twins are the real script and its model. Each command ends only when the test says so, and each hook is true or false.
type twins struct {
	*rig
	program programs.Definition
	digest  string

	model  scriptmodel.Loop
	now    time.Duration
	starts string // what each command of the model would have written
}

func newTwins(r *rig, d programs.Definition) *twins {
	w := &twins{rig: r}
	w.offer(d)
	return w
}

func (w *twins) offer(d programs.Definition) {
	d.Command = shellWords(`echo "$SWACTOR_FOUNDING $SWACTOR_HOSTS_HEAD" >>"$OUT/starts"; ` + gatedExit)
	w.program, w.digest = d, w.rig.offer(d, nil)
}

// step takes the lines of an answer, or "" for none. event may be nil.
func (w *twins) step(what, lines string, event func()) {
	w.t.Helper()
	answer := ""
	if lines != "" {
		answer = "order=run\nfounding=0\nversion=1-a\nlist='db 0 1 host up\n'\nsecrets=\nswactor_rules='whole-try own-directory'\n" +
			"apt_locks=missing\nswactor_program=" + w.digest + "\n" + lines + "\n# end\n"
	}
	if w.answer(answer, answer == ""); event != nil {
		event()
	}
	var want url.Values
	for range 8 { // enough for a rest, and for three failures of a hook
		want = w.pass(answer)
	}
	require.EventuallyWithT(w.t, func(c *assert.CollectT) {
		assert.Equal(c, lastingFields(want), lastingFields(w.next()))
		assert.Equal(c, w.starts, w.read("starts"))
	}, time.Minute, time.Millisecond, what)
}

// pass takes the model through an interval, and returns its report.
func (w *twins) pass(answer string) url.Values {
	m, report := &w.model, make(url.Values)
	w.now += scriptmodel.Interval
	if m.BeginPass(w.now); m.Running && !m.SetsUp {
		m.TakeCheck()
		m.Check(true, w.now)
	}
	require.True(w.t, m.BeginReport())
	isHeld := m.MayHold()
	if m.FillReport(w.now, nil, report.Set); !isHeld {
		m.Hear(answer, w.now)
	}
	switch action := m.Obey(w.now, m.Release != ""); {
	case action == scriptmodel.StartCommand:
		if m.Start(w.now, w.program.Setup != nil); !m.SetsUp {
			w.noteStart()
		}
	case action != scriptmodel.CarryOn, m.MustKeepDeadline(w.now):
		m.BeginStop(w.now)
		m.FinishStop()
	}
	if m.BeginChange() {
		m.FinishChange(w.program.Change[0] == "true", "")
	}
	if m.BeginHandover() {
		m.FinishHandover(m.Told["swactor_leave"] == "true")
	}
	if digest := m.ProgramToFetch(); digest != "" {
		m.TakeHooks(digest)
		m.HasChange = w.program.Change != nil
	}
	m.Unsent = m.Unsent && m.Running // the outputs are delivered at once
	return report
}

func (w *twins) noteStart() {
	founding := 0
	if w.model.IsFounding() {
		founding = 1
	}
	w.starts += fmt.Sprintln(founding, scriptmodel.Read(w.model.Given)["SWACTOR_HOSTS_HEAD"])
}

func (w *twins) reboot() {
	w.cutPower()
	w.model.BeginBoot()
	w.model.Recall("db")
}

// exit returns an event that ends the command or its setup.
func (w *twins) exit(status int) func() {
	return func() {
		w.write("status", strconv.Itoa(status))
		if w.write("open", ""); !w.model.SetsUp || status != 0 {
			w.model.NoteExit(status, w.now)
			return
		}
		w.model.FinishSetup(w.now)
		w.noteStart()
	}
}

// lastingFields leaves out the fields that are empty, or depend on the moment.
func lastingFields(report url.Values) url.Values {
	report = maps.Clone(report)
	maps.DeleteFunc(report, func(name string, values []string) bool {
		return values[0] == "" || name == "clock" || name == "exited_at"
	})
	return report
}
