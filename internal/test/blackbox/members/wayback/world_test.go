//go:build proof

// Package wayback takes a database through accidents and everyday changes. It uses only the exported API, in
// virtual time, with the settings of provisiond.
package wayback

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/memberscript"
	"github.com/swactor/provisioning/internal/test/memberworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/service"
	"github.com/swactor/provisioning/status"
)

const second, minute, hour = time.Second, time.Minute, time.Hour

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	os.Exit(m.Run())
}

// machine adds the state of the database.
type machine struct {
	memberworld.Machine
	hasCopy, votes bool
	copied         time.Duration
}

func newMachine() *machine {
	m := new(machine)
	m.EveryBoot = true
	m.FailsChange = true // world.work plays that command
	return m
}

var switchOff, switchOn = (*machine).SwitchOff, (*machine).SwitchOn

// world has a provider, a service, the quorum "db" and its client "app". The database works like Raft: it serves while
// most of its voters run, a successor votes once it has copied the data, and the change command removes voters.
type world struct {
	*memberworld.World[*machine]
	journals []*bytes.Buffer // of all processes

	copyTime                time.Duration
	secret                  string
	checkFails, changeFails func(*machine) bool
	dbDown, appDown         time.Duration
}

func play(t *testing.T, count int, story func(*world)) {
	t.Parallel()
	playNow(t, count, story)
}

func playNow(t *testing.T, count int, story func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		never := func(*machine) bool { return false }
		w := &world{World: memberworld.New(t, newMachine), copyTime: minute, checkFails: never, changeFails: never}
		w.Wire, w.Watch, w.Step, w.Healthy = w.wire, w.countDowntime, w.step, w.work
		w.IsStranded = func(m *machine) bool { return !w.reaches(m) }
		w.Script.HandsOver, w.Config.Defaults = true, service.SafeGroup
		w.Groups = []members.Group{
			{ID: "db", Membership: members.Quorum},
			{ID: "app", Needs: []provisioning.NodeGroupID{"db"}},
		}
		w.AddSpec("db", count, dbBoot)
		w.AddSpec("app", 1, members.Boot(members.Commands{Command: []string{"app"}}))
		defer func() {
			w.Close()
			for _, journal := range w.journals {
				_, err := provisioning.Replay(journal)
				require.NoError(t, err)
			}
		}()
		w.Start()
		w.Pass(4 * minute)
		require.Equal(t, count+1, w.Controller.Status().Up, "set-up")
		w.dbDown, w.appDown = 0, 0
		story(w)
	})
}

var dbBoot = members.Boot(members.Commands{Command: []string{"db"}, Health: []string{"check"}, Change: []string{"prune"}})

func (w *world) wire(p *memberworld.Process) {
	journal := new(bytes.Buffer)
	p.Config.Journal, w.journals = journal, append(w.journals, journal)
	if w.secret != "" {
		require.NoError(w.T, p.Keeper.SetSecrets("db", map[string]string{"PASSWORD": w.secret}))
	}
}

func (w *world) db() *provisioning.NodeGroupSpec { return w.Config.Shape.Group("db") }

func (w *world) countDowntime() {
	if !w.serves() {
		w.dbDown += memberscript.Interval
	}
	if !w.appWrites() {
		w.appDown += memberscript.Interval
	}
}

func (w *world) count(f func(*machine) bool) (n int) {
	for _, m := range w.Machines {
		if f(m) {
			n++
		}
	}
	return n
}

func (w *world) copies() int {
	return w.count(func(m *machine) bool { return m.hasCopy && !m.IsGone() })
}
func (w *world) erased() int {
	return w.count(func(m *machine) bool { return m.hasCopy && m.IsGone() })
}

func (w *world) serves() bool {
	return w.count(func(m *machine) bool { return m.votes && m.Alive() }) > w.count(func(m *machine) bool { return m.votes })/2
}

func (w *world) reaches(app *machine) bool {
	_, hosts, _ := strings.Cut(app.Given, "=")
	return w.count(func(m *machine) bool {
		at := m.Host
		if m.NewHost != "" {
			at = m.NewHost
		}
		return m.votes && m.Alive() && slices.Contains(strings.Split(hosts, ","), at)
	}) > 0
}

func (w *world) appWrites() bool {
	return w.serves() && w.count(func(m *machine) bool { return m.Is("app") && m.Alive() && w.reaches(m) }) > 0
}

func (w *world) step(m *machine) {
	m.NeedsSecrets = m.Is("db") && w.secret != ""
	w.StepMember(m)
}

// work is the command of a machine, its check and its change command.
func (w *world) work(m *machine) bool {
	healthy := true
	if m.Is("db") {
		if w.serves() && strings.Count(m.List, " up\n") > 0 {
			m.copied += 5 * second
		}
		if !m.hasCopy && (m.Founding || m.copied >= w.copyTime) {
			m.hasCopy, m.votes = true, true
		}
		healthy = m.votes && w.serves() && !w.checkFails(m)
		if m.Applied != m.Have && w.serves() && m.votes && !w.changeFails(m) {
			for _, other := range w.Machines {
				other.votes = other.votes && (strings.Contains(m.List, " "+other.Host+" ") || !strings.Contains(m.List, " "+m.Host+" "))
			}
			m.Applied = m.Have
		}
	} else {
		m.Applied = m.Have
	}
	return healthy
}

// restore follows docs/operate.md: stop, wait for ten minutes, start from the backup, and resume.
func (w *world) restore(backup provisioning.Store) {
	w.Stop()
	w.Pass(10 * minute)
	w.Config.Store = backup
	w.Start()
	w.Pass(15 * minute)
	w.press("resume")
}

func (w *world) page(method, path string) *httptest.ResponseRecorder {
	answer := httptest.NewRecorder()
	status.HandlerWith(w.Controller, status.Pause|status.PauseAll|status.Resume|status.Retry|status.Retire|status.EndDrain).ServeHTTP(answer, httptest.NewRequest(method, "/"+path, nil))
	return answer
}

func (w *world) press(action string) int { return w.page(http.MethodPost, action).Code }

// status returns the badge of the page and what needs attention.
func (w *world) status() (text string, red bool) {
	var s struct {
		Badge struct {
			Text    string
			Urgency int
		}
		Attention []struct{ Text string }
	}
	require.NoError(w.T, json.Unmarshal(w.page(http.MethodGet, "status.json?fresh").Body.Bytes(), &s))
	text = s.Badge.Text
	for _, c := range s.Attention {
		text += "\n" + c.Text
	}
	return text, s.Badge.Urgency == 2
}

func (w *world) String() string {
	text, red := w.status()
	return fmt.Sprintf("copies %d, erased %d, rented %d, database down %v, client down %v, red %v: %s",
		w.copies(), w.erased(), len(w.Machines), w.dbDown, w.appDown, red, text)
}

func bothSizes(t *testing.T, story func(w *world, count int)) {
	for _, count := range []int{1, 3} {
		t.Run(fmt.Sprint(count), func(t *testing.T) { play(t, count, func(w *world) { story(w, count) }) })
	}
}

// expectWell also makes sure that no machine is billed without need.
func (w *world) expectWell(copies, erased int) {
	w.T.Helper()
	_, red := w.status()
	require.True(w.T, w.appWrites() && !red && w.copies() == copies && w.erased() == erased && len(w.Live("db")) == copies, w.String())
	require.Len(w.T, members.List(w.Controller, "db"), copies)
	require.Equal(w.T, copies, w.Controller.Driver().StatusOf("db").Up, w.String())
}

func (w *world) loseStore() { w.restore(new(fakebackend.Store)) }
