// Package tasks runs gangs and tasks on machines that have the script of an earlier release, or the present
// one. It uses only the exported API, in virtual time, with the settings of provisiond.
package tasks

import (
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/memberworld"
	"github.com/swactor/provisioning/members"
)

const (
	second, minute, hour = time.Second, time.Minute, time.Hour

	bootTime = memberworld.BootTime
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	os.Exit(m.Run())
}

type machine = memberworld.Machine

type world struct{ *memberworld.World[*machine] }

var kept = memberworld.Kept[*machine]

// play runs a story with the script of an earlier release.
func play(t *testing.T, story func(*world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{memberworld.New(t, func() *machine { return new(machine) })}
		defer w.Close()
		story(w)
	})
}

// withEachScript plays a story with the script of an earlier release, and with the present one.
func withEachScript(t *testing.T, story func(*world)) {
	t.Run("old", func(t *testing.T) { play(t, story) })
	t.Run("new", func(t *testing.T) { withNewScript(t, story) })
}

// withNewScript adds what the present script does for a rank.
func withNewScript(t *testing.T, story func(*world)) {
	play(t, func(w *world) {
		w.Script.TimesExits = true
		story(w)
	})
}

// withPrograms plays a story in which the command "crash" exits, and the check "broken" fails.
func withPrograms(t *testing.T, story func(*world)) {
	withNewScript(t, func(w *world) {
		w.Script.TakesPrograms = true
		w.Exit = func(m *machine) (int, bool) { return 1, m.Command() == "crash" }
		w.Healthy = func(m *machine) bool { return m.PassesOtherThan("broken") }
		story(w)
	})
}

// setProgram gives a group a program in place of its boot.
func (w *world) setProgram(id provisioning.NodeGroupID, command, health string) *members.Program {
	p := &members.Program{Commands: members.Commands{Command: []string{command}, Health: []string{health}}}
	for i := range w.Groups {
		if g := &w.Groups[i]; g.ID == id {
			g.Program = p
		}
	}
	if len(w.Machines) == 0 {
		w.Config.Shape.Group(id).Boot = provisioning.BootSpec{}
	}
	return p
}
