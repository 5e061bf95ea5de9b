package members

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/supervise/bootlog"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/internal/machine"
)

func TestOneMoreInANeededGroupStopsNothing(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		w.answerCalls(provisioning.CreateLease, "", fakebackend.OutOfCapacity())
		w.setCount("db", 4)
		w.pass(20 * minute)
		require.Positive(w.t, w.Calls("db-3", provisioning.CreateLease))
		assert.Equal(w.t, 8, w.starts())
		assert.Equal(w.t, 5, w.c.Driver().StatusOf("app").Up)
		assert.Empty(w.t, w.told)
	}, needing("app", 5, "db"), needing("db", 3))
}

// The wait is longer than a boot may take, and the command is slow to become healthy after it.
func TestWorkersWaitForTheirHeadWithoutBeingReplaced(t *testing.T) {
	play(t, func(w *world) {
		w.catchUp = 15 * minute
		w.answerCalls(provisioning.CreateLease, "head-0", fakebackend.OutOfCapacity())
		w.start()
		w.pass(9 * minute)
		assert.Empty(w.t, w.told)
		w.pass(31 * minute)
		assert.Equal(w.t, []State{Starting, Starting}, w.states("w"))
		assert.Zero(w.t, w.starts())
		assert.Equal(w.t, []string{`w: its machines wait for the group "head", which has no machine up`}, w.told)

		w.set(func() { w.outcome = nil })
		w.until(hour, func() bool { return w.c.Status().Up == 3 })
		assert.Equal(w.t, 3, w.rented)
		assert.Equal(w.t, 3, w.founders())
		assert.Equal(w.t, []string{""}, w.told[1:])
	}, needing("w", 2, "head"), needing("head", 1))
}

func TestWorkersThatSufferFromADeadHeadKeepTheirMachines(t *testing.T) {
	for _, symptom := range []string{"hang", "exit"} {
		t.Run(symptom, func(t *testing.T) {
			play(t, func(w *world) {
				w.settle()
				head, workers := w.in("head-0"), w.live()[1:]
				w.cutOff("head-0")
				took := w.until(30*minute, w.hasReplaced(5, 4), func() {
					isDown := w.count(func(p *program) bool { return p.key.Node == "head-0" && p.works() }) == 0
					for _, p := range workers {
						p.hung, p.crashes = isDown && symptom == "hang", isDown && symptom == "exit" && p.Running
					}
				})
				assert.Less(w.t, took, 18*minute, "10 minutes of tolerance, 2 to stop and 2 to boot")
				assert.Zero(w.t, w.LiveKey(head.key))
				assert.False(w.t, w.in("head-0").Founding)
				assert.Equal(w.t, symptom == "exit", workers[0].Exits >= machine.MaxExits)
				w.pass(15 * minute)
				assert.Equal(w.t, 5, w.rented)
				assert.Equal(w.t, 4, w.c.Status().Up)
			}, needing("w", 3, "head"), needing("head", 1))
		})
	}
}

func TestAHungCommandIsSuspectedUntilItRecovers(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		w.hang("w-0")
		w.pass(2 * machine.ReportInterval)
		assert.Equal(w.t, []State{Suspected, Up, Up}, w.states("w"))
		assert.Equal(w.t, 3, w.c.Status().Up, "the controller learns of it only after the third check")
		w.pass(machine.ReportInterval)
		for range 60 { // good checks of the backend do not withdraw the suspicion
			w.pass(machine.ReportInterval)
			require.Equal(w.t, []State{Suspected, Up, Up}, w.states("w"))
			require.Equal(w.t, 2, w.c.Status().Up)
		}
		w.restart()
		w.in("w-0").hung = false
		w.pass(machine.ReportInterval)
		assert.Equal(w.t, []State{Up, Up, Up}, w.states("w"))
		assert.Equal(w.t, 3, w.starts())
	}, needing("w", 3))
}

func TestTheToleranceBeginsAtTheThirdExitInHalfAnHour(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		p := w.in("w-0")
		for range 4 {
			p.crashes = true
			w.pass(16 * minute)
		}
		require.Equal(w.t, 5, p.Starts)
		require.Equal(w.t, 3, w.rented)
		p.crashes = true
		w.pass(minute)
		for range 4 {
			p.crashes = true
			w.pass(3 * minute)
			require.Equal(w.t, 1, w.LiveKey(p.key))
		}
		p.crashes = true
		w.until(minute, func() bool { return w.LiveKey(p.key) == 0 })
	}, needing("head", 1), needing("w", 2, "head"))
}

func TestACrashingImageIsHalted(t *testing.T) {
	verify.Slow(t)
	for _, g := range []storyGroup{needing("w", 6), quorumOf(3), gangOf(4)} {
		for _, c := range []struct{ lasts, limit time.Duration }{{minute, 17 * minute}, {8 * minute, 90 * minute}} {
			t.Run(fmt.Sprint(g.id, "/", c.lasts), func(t *testing.T) {
				play(t, func(w *world) {
					w.badLasts = c.lasts
					w.shape.Groups[0].Rollout.MaxUnavailable = map[Membership]provisioning.Share{"": 1}[g.membership]
					w.settle()
					w.pass(35 * minute)
					w.setImage(g.id, "bad")
					took := w.until(3*hour, func() bool { return w.c.Driver().StatusOf(g.id).Halted > 0 })
					verify.AtMost(w.t, "minutes until the halt", took.Minutes(), c.limit.Minutes())
					w.until(hour, func() bool {
						return w.count(func(p *program) bool { return p.works() && p.image == "v1" }) == g.count
					})
				}, g)
			})
		}
	}
}

func TestRestartsOfTheServiceRestartNoCommand(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		for _, down := range []time.Duration{0, minute, 15 * minute} {
			w.stop()
			w.pass(down)
			w.start()
			w.pass(3 * minute)
		}
		assert.Equal(w.t, 9, w.starts())
		assert.Equal(w.t, 9, w.rented)
		assert.Equal(w.t, 9, w.c.Status().Up)
		assert.Empty(w.t, w.told)
	}, quorumOf(3), gangOf(4), needing("app", 2, "q", "app"))
}

func TestAReportAmong2000(t *testing.T) {
	play(t, func(w *world) {
		w.start()
		w.until(10*minute, func() bool { return len(List(w.c, "w")) == 2000 })
		w.pass(machine.ReportInterval)
		key := w.in("w-7").key
		handler := w.keeper.Handler(func(*http.Request) (provisioning.ExternalKey, bool) { return key, true })
		a, ok := w.keeper.tenants["w"].answer(key, machine.Report{}, nil)
		require.True(w.t, ok)
		require.Greater(w.t, len(a.list), 2000*20)

		const runs = 20
		form := "started=1&served=1&running=1&health=passed&exits=0&status=0&round=&have=" + a.version + "&applied=" + a.version
		var requests []*http.Request
		for range runs + 1 {
			r := httptest.NewRequest(http.MethodPost, "/members", strings.NewReader(form))
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			requests = append(requests, r)
		}
		var response *httptest.ResponseRecorder
		allocations := testing.AllocsPerRun(runs, func() {
			response = httptest.NewRecorder()
			handler.ServeHTTP(response, requests[0])
			requests = requests[1:]
		})
		require.Equal(w.t, http.StatusOK, response.Code)
		verify.AtMost(w.t, "allocations for a report", allocations, 99)
		verify.AtMost(w.t, "bytes of its answer", response.Body.Len(), 200)
	}, needing("head", 1), needing("w", 2000, "head", "w"))
}

func TestABootLogShowsNoSecret(t *testing.T) {
	play(t, func(w *world) {
		const secret = "0123456789abcdef"
		takeLog := func(r machine.Report) string {
			require.NoError(w.t, w.keeper.SetSecrets("w", map[string]string{"TOKEN": secret}))
			log := bootlog.New("credential")
			_, ok := w.keeper.tenants["w"].answer(w.in("w-0").key, r, log)
			require.True(w.t, ok)
			log.Take("bad token "+secret, 26)
			return log.Text()
		}
		w.start()
		w.pass(minute)
		assert.Equal(w.t, "bad token [$TOKEN]", takeLog(machine.Report{}))
		w.restart()
		w.pass(machine.ReportInterval)
		assert.Empty(w.t, takeLog(machine.Report{Started: true, Running: true}), "the command may have older secrets")
	}, needing("w", 1))
}
