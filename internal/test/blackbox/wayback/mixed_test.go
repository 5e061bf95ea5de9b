//go:build proof

// This file mixes the way back with restarts, pauses and failures of the provider and the store.

package wayback

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

var errDown = errors.New("it is down")

func (w *world) failStore(err error) { w.config.Store.(*fakebackend.Store).Fail(err) }

func (w *world) failLookups(prefix string) {
	for _, m := range w.live(prefix) {
		w.cloud.Script(m.key.Node, provisioning.LookupEndpoint, slices.Repeat([]fakebackend.Outcome{fakebackend.Error()}, 2000)...)
	}
}

// signalFirst leaves db-0 between its SIGTERM and its exit.
func (w *world) signalFirst() *machine {
	m := w.live("db-0")[0]
	w.do(func() { m.stopsSlowly = true })
	w.press("retire?id=db-0")
	w.pass(2 * minute)
	require.False(w.t, m.running || m.gone, "set-up")
	return m
}

func exit(m *machine) { m.stopsSlowly, m.state = false, "ended" }

func (w *world) closeGate() {
	m := w.signalFirst()
	w.each("db-1", switchOff)
	w.pass(30 * second)
	w.each("db-0", exit)
	w.pass(2 * minute)
	require.False(w.t, m.gone, "set-up")
}

func (w *world) crashLoop(exits int) {
	for range exits {
		w.each("db-1", func(m *machine) { m.running, m.health, m.exits = false, "failed", m.exits+1 })
		w.pass(15 * second)
	}
}

func TestMixedADiskGoesWhileTheClockStands(t *testing.T) {
	for name, c := range map[string]struct{ begin, end func(*world) }{
		"control": {func(*world) {}, func(*world) {}},
		"store": {func(w *world) {
			w.failStore(errDown)
			w.press("retry?group=app")
			go w.c.SetMemos(w.t.Context(), provisioning.Record{Key: "x", Value: []byte("1")})
		}, func(w *world) { w.failStore(nil) }},
		"pause-all": {func(w *world) { w.press("pause-all") }, func(w *world) { w.press("resume") }},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 3, func(w *world) {
				leaver := w.signalFirst()
				c.begin(w)
				w.pass(30 * second)
				w.each("db-1", func(m *machine) { m.gone = true })
				w.cloud.Remove("db-1")
				w.pass(2 * minute)
				w.each("db-0", exit)
				w.pass(2 * minute)
				c.end(w)
				w.pass(3 * minute)
				require.False(w.t, leaver.gone, w.String())
			})
		})
	}
}

func TestMixedTeardown(t *testing.T) {
	for name, trouble := range map[string]func(*world){
		"closed gate": (*world).closeGate,
		"adopted off": func(w *world) { w.each("db", switchOff); w.loseStore(); w.pass(20 * minute) },
		"doubt":       func(w *world) { w.config.Store = new(fakebackend.Store); w.reload(); w.pass(minute) },
		"count 0":     func(w *world) { w.setCount(0); w.press("pause") },
		"no lookups":  func(w *world) { w.failLookups("db"); w.loseStore(); w.pass(minute) },
		"strays": func(w *world) {
			w.groups, w.config.Shape.Groups = []members.Group{{ID: "app", Edition: 3}}, w.config.Shape.Groups[1:]
			w.loseStore()
			w.pass(5 * minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 3, func(w *world) {
				trouble(w)
				go w.c.Teardown(w.t.Context())
				n := 0
				for ; n < 140 && len(w.live("")) > 0; n++ {
					w.pass(minute)
				}
				w.t.Log("minutes:", n)
				require.Zero(w.t, len(w.live("")), w.String())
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
			w.each("db", switchOff)
			w.pass(20 * second)
			w.failStore(errDown)
			w.each("db", func(m *machine) { m.newHost = "192.0.2.7"; switchOn(m) })
			w.pass(minute)
			w.stop()
			w.failStore(nil)
			w.start()
			w.pass(20 * minute)
		}},
		"new address, failing lookups, restart": {1, 0, func(w *world) {
			w.each("db", switchOff)
			w.pass(15 * minute)
			w.failLookups("db")
			w.each("db", func(m *machine) { m.newHost = "192.0.2.7"; switchOn(m) })
			w.pass(5 * minute)
			w.reload()
			w.cloud.ClearScripts()
		}},
		"reboot that the provider denies": {3, 0, func(w *world) {
			w.do(func() { w.otherAccount, w.hiddenUpTo = true, 4 })
			w.each("db-1", func(m *machine) { switchOff(m); switchOn(m) })
			w.pass(minute)
			w.do(func() { w.otherAccount = false })
		}},
		"repair in a plain pause": {3, 0, func(w *world) {
			require.NoError(w.t, w.c.Pause(w.t.Context()))
			w.crashLoop(60)
			w.pass(3 * minute)
			w.press("resume")
		}},
		"repair, then a short cut": {3, 0, func(w *world) {
			w.crashLoop(24)
			w.pass(7 * minute)
			w.each("", func(m *machine) { m.cut = true })
			w.pass(20 * second)
			w.each("", func(m *machine) { m.cut = false })
		}},
		"gate opens again": {3, 1, func(w *world) { w.closeGate(); w.reload(); w.pass(minute); w.each("db-1", switchOn) }},
		"gate, lost store": {3, 1, func(w *world) {
			w.closeGate()
			w.loseStore()
			w.pass(5 * minute)
			w.each("db-1", switchOn)
			w.pass(35 * minute)
		}},
		"gate, restart, reboot": {3, 2, func(w *world) {
			w.closeGate()
			w.reload()
			w.pass(minute)
			w.each("db-0", switchOn)
			w.pass(30 * minute)
		}},
		"gate, reboot, other stays off": {3, 2, func(w *world) { w.closeGate(); w.each("db-0", switchOn); w.pass(30 * minute) }},
		"adoption without lookups":      {3, 0, func(w *world) { w.failLookups("db"); w.loseStore(); w.pass(40 * minute); w.cloud.ClearScripts() }},
		"adoption without one lookup":   {3, 0, func(w *world) { w.failLookups("db-1"); w.loseStore(); w.pass(40 * minute); w.cloud.ClearScripts() }},
		"adoption, then provider down": {3, 0, func(w *world) {
			w.failLookups("db")
			w.loseStore()
			w.cloud.FailLists(errDown)
			w.pass(25 * minute)
			w.reload()
			w.pass(5 * minute)
			w.cloud.ClearScripts()
			w.cloud.FailLists(nil)
		}},
		"adoption in a cut": {3, 0, func(w *world) {
			w.each("", func(m *machine) { m.cut = true })
			w.loseStore()
			w.pass(45 * minute)
			w.each("", func(m *machine) { m.cut = false })
		}},
		"two of five off": {5, 2, func(w *world) {
			w.each("db-1", switchOff)
			w.each("db-3", switchOff)
			w.loseStore()
			w.pass(30 * minute)
		}},
		"count 0, power cut": {3, 0, func(w *world) {
			w.setCount(0)
			w.each("db", switchOff)
			w.pass(12 * minute)
			w.setCount(3)
			w.reload()
			w.pass(minute)
			w.each("db", switchOn)
		}},
		"count 0, one off briefly": {3, 0, func(w *world) {
			w.setCount(0)
			w.each("db-1", switchOff)
			w.pass(6 * minute)
			w.setCount(3)
			w.each("db-1", switchOn)
		}},
		"count 0 in a turn":   {3, 1, func(w *world) { w.signalFirst(); w.setCount(0); w.each("db-0", exit); w.pass(minute); w.setCount(3) }},
		"count 0, lost store": {3, 0, func(w *world) { w.setCount(0); w.loseStore(); w.pass(10 * minute); w.setCount(3) }},
		"growth in a turn, restart": {3, 1, func(w *world) {
			w.groups[0].Edition = 0
			w.reload()
			w.pass(minute)
			w.signalFirst()
			w.db().Count = 5
			w.reload()
			w.each("db-0", exit)
			w.pass(10 * minute)
		}},
		"erase a removed group": {1, 1, func(w *world) {
			groups, specs := w.groups, w.config.Shape.Groups
			w.groups, w.config.Shape.Groups = []members.Group{groups[0], {ID: "app"}}, specs[1:] // the Group stays until its machines are gone
			w.reload()
			w.pass(minute)
			w.each("db", func(m *machine) { m.votes = false })
			w.giveUp("db")
			w.pass(2 * minute)
			w.groups, w.config.Shape.Groups = groups, specs
			w.reload()
		}},
		"erase, failing destroys, restart": {3, 3, func(w *world) {
			w.setCount(0)
			w.do(func() { w.destroyErr = errDown })
			w.each("db", func(m *machine) { m.votes = false })
			w.giveUp("db")
			w.pass(minute)
			w.reload()
			w.do(func() { w.destroyErr = nil })
			w.pass(6 * minute)
			w.setCount(3)
		}},
		"erase, count raised before the destroys": {3, 3, func(w *world) {
			w.setCount(0)
			w.do(func() { w.destroyErr = errDown })
			w.each("db", func(m *machine) { m.votes = false })
			w.giveUp("db")
			w.pass(minute)
			w.setCount(3)
			w.do(func() { w.destroyErr = nil })
		}},
		"backup at count 0, edition 0": {3, 3, func(w *world) { w.restoreCountOfZero(0) }},
		"backup at count 0, edition 3": {3, 3, func(w *world) { w.restoreCountOfZero(3) }},
		"a single adoption in a cut": {1, 0, func(w *world) {
			w.each("", func(m *machine) { m.cut = true })
			w.loseStore()
			w.pass(45 * minute)
			w.each("", func(m *machine) { m.cut = false })
		}},
		"repair without a cut": {3, 0, func(w *world) { w.crashLoop(24); w.pass(7 * minute) }},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, c.count, func(w *world) {
				c.story(w)
				w.pass(15 * minute)
				w.expectWell(w.db().Count, c.erased)
			})
		})
	}
}

func (w *world) restoreCountOfZero(edition int) {
	w.groups[0].Edition, w.db().Count = edition, 0
	w.reload()
	w.each("db", func(m *machine) { m.votes = false })
	w.giveUp("db")
	w.pass(minute)
	backup := w.backUp()
	w.db().Count = 3
	w.reload()
	w.pass(5 * minute)
	require.Equal(w.t, 3, w.copies(), "set-up")
	w.restore(backup)
}

func TestMixedADestroyIsRepeatedAfterAnOutageOfTheStore(t *testing.T) {
	for _, wait := range []time.Duration{20 * second, 2 * minute} {
		t.Run(fmt.Sprint(wait), func(t *testing.T) {
			play(t, 3, func(w *world) {
				leaver := w.signalFirst()
				w.do(func() { w.destroyErr = errDown; exit(leaver) })
				w.pass(wait)
				w.failStore(errDown)
				w.pass(3 * minute)
				w.each("db-1", func(m *machine) { m.gone, w.destroyErr = true, nil })
				w.cloud.Remove("db-1")
				w.pass(5 * minute)
				require.False(w.t, leaver.gone, "set-up")
				w.failStore(nil)
				w.pass(3 * minute)
				require.False(w.t, leaver.gone, w.String())
			})
		})
	}
}
