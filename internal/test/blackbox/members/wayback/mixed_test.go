//go:build proof

// This file mixes the way back with restarts, pauses and failures of the provider and the store.

package wayback

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/memberscript"
	"github.com/swactor/provisioning/internal/test/memberworld"
	"github.com/swactor/provisioning/members"
)

var errDown = errors.New("it is down")

func (w *world) failStore(err error) { w.Config.Store.(*fakebackend.Store).Fail(err) }

func (w *world) failLookups(prefix string) {
	for _, m := range w.Live(prefix) {
		w.Cloud.Script(m.Key.Node, provisioning.LookupEndpoint, slices.Repeat([]fakebackend.Outcome{fakebackend.Error()}, 2000)...)
	}
}

// signalFirst leaves db-0 between its SIGTERM and its exit.
func (w *world) signalFirst() *machine {
	m := w.Live("db-0")[0]
	w.Do(func() { m.StopsSlowly = true })
	w.press("retire?id=db-0")
	w.Pass(2 * minute)
	require.False(w.T, m.Running || m.IsGone(), "set-up")
	return m
}

func exit(m *machine) { m.StopsSlowly, m.State = false, memberworld.Ended }

func (w *world) closeGate() {
	m := w.signalFirst()
	w.Each("db-1", switchOff)
	w.Pass(30 * second)
	w.Each("db-0", exit)
	w.Pass(2 * minute)
	require.False(w.T, m.IsGone(), "set-up")
}

func (w *world) crashLoop(exits int) {
	for range exits {
		w.Each("db-1", func(m *machine) { m.Running, m.Health, m.Exits = false, memberscript.Failed, m.Exits+1 })
		w.Pass(15 * second)
	}
}

func TestMixedADiskGoesWhileTheClockStands(t *testing.T) {
	for name, c := range map[string]struct{ begin, end func(*world) }{
		"control": {func(*world) {}, func(*world) {}},
		"store": {func(w *world) {
			w.failStore(errDown)
			w.press("retry?group=app")
			go w.Controller.SetMemos(w.T.Context(), provisioning.Record{Key: "x", Value: []byte("1")})
		}, func(w *world) { w.failStore(nil) }},
		"pause-all": {func(w *world) { w.press("pause-all") }, func(w *world) { w.press("resume") }},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 3, func(w *world) {
				leaver := w.signalFirst()
				c.begin(w)
				w.Pass(30 * second)
				w.Each("db-1", func(m *machine) { m.GoneAt = time.Now() })
				w.Cloud.Remove("db-1")
				w.Pass(2 * minute)
				w.Each("db-0", exit)
				w.Pass(2 * minute)
				c.end(w)
				w.Pass(3 * minute)
				require.False(w.T, leaver.IsGone(), w.String())
			})
		})
	}
}

func TestMixedTeardown(t *testing.T) {
	for name, trouble := range map[string]func(*world){
		"closed gate": (*world).closeGate,
		"adopted off": func(w *world) { w.Each("db", switchOff); w.loseStore(); w.Pass(20 * minute) },
		"doubt":       func(w *world) { w.Config.Store = new(fakebackend.Store); w.Restart(); w.Pass(minute) },
		"count 0":     func(w *world) { w.setCount(0); w.press("pause") },
		"no lookups":  func(w *world) { w.failLookups("db"); w.loseStore(); w.Pass(minute) },
		"strays": func(w *world) {
			w.Groups, w.Config.Shape.Groups = []members.Group{{ID: "app"}}, w.Config.Shape.Groups[1:]
			w.loseStore()
			w.Pass(5 * minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 3, func(w *world) {
				trouble(w)
				go func() {
					if errors.Is(w.Controller.Teardown(w.T.Context()), provisioning.ErrForgottenMachines) {
						assert.Equal(w.T, "doubt", name, "only the pause spares a machine")
						assert.NoError(w.T, w.Controller.Resume(w.T.Context()))
					}
				}()
				n := 0
				for ; n < 140 && len(w.Live("")) > 0; n++ {
					w.Pass(minute)
				}
				w.T.Log("minutes:", n)
				require.Zero(w.T, len(w.Live("")), w.String())
			})
		})
	}
}

func TestMixedStories(t *testing.T) {
	for name, c := range map[string]struct {
		count, erased int
		story         func(*world)
	}{
		"new address, failing store, restart": {1, 0, func(w *world) {
			w.Each("db", switchOff)
			w.Pass(20 * second)
			w.failStore(errDown)
			w.Each("db", func(m *machine) { m.NewHost = "192.0.2.7"; switchOn(m) })
			w.Pass(minute)
			w.Stop()
			w.failStore(nil)
			w.Start()
			w.Pass(20 * minute)
		}},
		"new address, failing lookups, restart": {1, 0, func(w *world) {
			w.Each("db", switchOff)
			w.Pass(15 * minute)
			w.failLookups("db")
			w.Each("db", func(m *machine) { m.NewHost = "192.0.2.7"; switchOn(m) })
			w.Pass(5 * minute)
			w.Restart()
			w.Cloud.ClearScripts()
		}},
		"reboot that the provider denies": {3, 0, func(w *world) {
			w.Do(func() { w.OtherAccount, w.HiddenUpTo = true, 4 })
			w.Each("db-1", func(m *machine) { switchOff(m); switchOn(m) })
			w.Pass(minute)
			w.Do(func() { w.OtherAccount = false })
		}},
		"repair in a plain pause": {3, 0, func(w *world) {
			require.NoError(w.T, w.Controller.Pause(w.T.Context()))
			w.crashLoop(60)
			w.Pass(3 * minute)
			w.press("resume")
		}},
		"repair, then a short cut": {3, 0, func(w *world) {
			w.crashLoop(24)
			w.Pass(7 * minute)
			w.Each("", func(m *machine) { m.Cut = true })
			w.Pass(20 * second)
			w.Each("", func(m *machine) { m.Cut = false })
		}},
		"gate opens again": {3, 1, func(w *world) { w.closeGate(); w.Restart(); w.Pass(minute); w.Each("db-1", switchOn) }},
		"gate, lost store": {3, 1, func(w *world) {
			w.closeGate()
			w.loseStore()
			w.Pass(5 * minute)
			w.Each("db-1", switchOn)
			w.Pass(35 * minute)
		}},
		"gate, restart, reboot": {3, 2, func(w *world) {
			w.closeGate()
			w.Restart()
			w.Pass(minute)
			w.Each("db-0", switchOn)
			w.Pass(30 * minute)
		}},
		"gate, reboot, other stays off": {3, 2, func(w *world) { w.closeGate(); w.Each("db-0", switchOn); w.Pass(30 * minute) }},
		"adoption without lookups":      {3, 0, func(w *world) { w.failLookups("db"); w.loseStore(); w.Pass(40 * minute); w.Cloud.ClearScripts() }},
		"adoption without one lookup":   {3, 0, func(w *world) { w.failLookups("db-1"); w.loseStore(); w.Pass(40 * minute); w.Cloud.ClearScripts() }},
		"adoption, then provider down": {3, 0, func(w *world) {
			w.failLookups("db")
			w.loseStore()
			w.Cloud.FailLists(errDown)
			w.Pass(25 * minute)
			w.Restart()
			w.Pass(5 * minute)
			w.Cloud.ClearScripts()
			w.Cloud.FailLists(nil)
		}},
		"adoption in a cut": {3, 0, func(w *world) {
			w.Each("", func(m *machine) { m.Cut = true })
			w.loseStore()
			w.Pass(45 * minute)
			w.Each("", func(m *machine) { m.Cut = false })
		}},
		"two of five off": {5, 2, func(w *world) {
			w.Each("db-1", switchOff)
			w.Each("db-3", switchOff)
			w.loseStore()
			w.Pass(30 * minute)
		}},
		"count 0, power cut": {3, 0, func(w *world) {
			w.setCount(0)
			w.Each("db", switchOff)
			w.Pass(12 * minute)
			w.setCount(3)
			w.Restart()
			w.Pass(minute)
			w.Each("db", switchOn)
		}},
		"count 0, one off briefly": {3, 0, func(w *world) {
			w.setCount(0)
			w.Each("db-1", switchOff)
			w.Pass(6 * minute)
			w.setCount(3)
			w.Each("db-1", switchOn)
		}},
		"count 0 in a turn":   {3, 1, func(w *world) { w.signalFirst(); w.setCount(0); w.Each("db-0", exit); w.Pass(minute); w.setCount(3) }},
		"count 0, lost store": {3, 0, func(w *world) { w.setCount(0); w.loseStore(); w.Pass(10 * minute); w.setCount(3) }},
		"growth in a turn, restart": {3, 1, func(w *world) {
			w.signalFirst()
			w.db().Count = 5
			w.Restart()
			w.Each("db-0", exit)
			w.Pass(10 * minute)
		}},
		"erase a removed group": {1, 1, func(w *world) {
			groups, specs := w.Groups, w.Config.Shape.Groups
			w.Groups, w.Config.Shape.Groups = []members.Group{groups[0], {ID: "app"}}, specs[1:] // the Group stays until its machines are gone
			w.Restart()
			w.Pass(minute)
			w.Each("db", func(m *machine) { m.votes = false })
			w.giveUp("db")
			w.Pass(2 * minute)
			w.Groups, w.Config.Shape.Groups = groups, specs
			w.Restart()
		}},
		"erase, failing destroys, restart": {3, 3, func(w *world) {
			w.setCount(0)
			w.Do(func() { w.DestroyErr = errDown })
			w.Each("db", func(m *machine) { m.votes = false })
			w.giveUp("db")
			w.Pass(minute)
			w.Restart()
			w.Do(func() { w.DestroyErr = nil })
			w.Pass(6 * minute)
			w.setCount(3)
		}},
		"erase, count raised before the destroys": {3, 3, func(w *world) {
			w.setCount(0)
			w.Do(func() { w.DestroyErr = errDown })
			w.Each("db", func(m *machine) { m.votes = false })
			w.giveUp("db")
			w.Pass(minute)
			w.setCount(3)
			w.Do(func() { w.DestroyErr = nil })
		}},
		"backup at count 0": {3, 3, (*world).restoreCountOfZero},
		"a single adoption in a cut": {1, 0, func(w *world) {
			w.Each("", func(m *machine) { m.Cut = true })
			w.loseStore()
			w.Pass(45 * minute)
			w.Each("", func(m *machine) { m.Cut = false })
		}},
		"repair without a cut": {3, 0, func(w *world) { w.crashLoop(24); w.Pass(7 * minute) }},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, c.count, func(w *world) {
				c.story(w)
				w.Pass(15 * minute)
				w.expectWell(w.db().Count, c.erased)
			})
		})
	}
}

func (w *world) restoreCountOfZero() {
	w.db().Count = 0
	w.Restart()
	w.Each("db", func(m *machine) { m.votes = false })
	w.giveUp("db")
	w.Pass(minute)
	backup := w.BackUp()
	w.db().Count = 3
	w.Restart()
	w.Pass(5 * minute)
	require.Equal(w.T, 3, w.copies(), "set-up")
	w.restore(backup)
}

func TestMixedADestroyIsRepeatedAfterAnOutageOfTheStore(t *testing.T) {
	for _, wait := range []time.Duration{20 * second, 2 * minute} {
		t.Run(fmt.Sprint(wait), func(t *testing.T) {
			play(t, 3, func(w *world) {
				leaver := w.signalFirst()
				w.Do(func() { w.DestroyErr = errDown; exit(leaver) })
				w.Pass(wait)
				w.failStore(errDown)
				w.Pass(3 * minute)
				w.Each("db-1", func(m *machine) { m.GoneAt, w.DestroyErr = time.Now(), nil })
				w.Cloud.Remove("db-1")
				w.Pass(5 * minute)
				require.False(w.T, leaver.IsGone(), "set-up")
				w.failStore(nil)
				w.Pass(3 * minute)
				require.False(w.T, leaver.IsGone(), w.String())
			})
		})
	}
}
