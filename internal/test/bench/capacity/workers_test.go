//go:build unix

// This file measures the CPU time of a service whose machines report to package members.

package capacity

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"

	process "github.com/swactor/provisioning/internal/test/bench/measure"
	"github.com/swactor/provisioning/internal/test/memberscript"
)

const (
	reportSeconds = 5 // between two reports of a machine
	fleetLife     = 5 * time.Minute
	mostGrowth    = 15.0 // of the CPU time, for ten times the machines
)

// worker is a machine whose command is always healthy.
type worker struct {
	memberscript.Script
	key p.ExternalKey
}

func (w *worker) report(handler http.Handler) {
	if w.Tick(); w.Running {
		w.Check(true)
	}
	w.Talk(func(form url.Values) (answer string, isHeld bool) {
		request, err := http.NewRequest(http.MethodPost, "/members", strings.NewReader(form.Encode()))
		check(err)
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		response := httptest.NewRecorder()
		if handler.ServeHTTP(response, request); response.Code != http.StatusOK { // it is not in the list yet
			return "", false
		}
		return response.Body.String(), false
	})
}

// fleet is some groups, of which "worker" may have any size. The others have one machine.
type fleet func(workers int) []members.Group

// behindProxy has workers that need a head, and a proxy that needs the workers.
func behindProxy(int) []members.Group {
	return []members.Group{{ID: "head"}, {ID: "worker", Needs: []p.NodeGroupID{"head"}}, {ID: "proxy", Needs: []p.NodeGroupID{"worker"}}}
}

func oneGang(workers int) []members.Group {
	return []members.Group{{ID: "worker", Membership: members.Gang, Count: workers}}
}

// cpuTime returns what the first minutes of a fleet cost, with the simulated provider and machines.
func (f fleet) cpuTime(t *testing.T, workers int) time.Duration {
	runtime.GC()
	before := process.CPUTime()
	synctest.Test(t, func(t *testing.T) {
		fake := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute, DistinctAddresses: true})
		shape, machines := p.ClusterShape{RunID: "sim"}, 0
		for _, g := range f(workers) {
			spec := p.NodeGroupSpec{GroupID: g.ID, Count: 1, Boot: members.Boot(members.Commands{Command: []string{"work"}})}
			if g.ID == "worker" {
				spec.Count = workers
			}
			shape.Groups, machines = append(shape.Groups, spec), machines+spec.Count
		}
		keeper, err := members.New(f(workers)...)
		require.NoError(t, err)
		c := runController(t, keeper.Configure(p.ControllerConfig{Backend: fake, Shape: shape}))
		var caller p.ExternalKey
		handler := keeper.Handler(func(*http.Request) (p.ExternalKey, bool) { return caller, true })

		time.Sleep(30 * time.Second)
		var all []worker
		for _, m := range fake.Machines() {
			all = append(all, worker{key: m.Key})
		}
		require.Len(t, all, machines)
		for second := range int(fleetLife.Seconds()) {
			time.Sleep(time.Second)
			fake.AdvanceTo(time.Now())
			for i := second % reportSeconds; i < len(all); i += reportSeconds {
				caller = all[i].key
				all[i].report(handler)
			}
		}
		for _, w := range all {
			require.True(t, w.Running, w.key)
		}
		require.Equal(t, machines, c.Status().Up)
	})
	return process.CPUTime() - before
}

func TestWorkers(t *testing.T) {
	table := "| fleet | machines | CPU time | ten times as many | growth |\n|---|---|---|---|---|\n"
	for _, row := range []struct {
		name    string
		fleet   fleet
		workers int
	}{{"workers with a head and a proxy", behindProxy, 200}, {"ranks of a gang", oneGang, 50}} {
		t.Run(row.name, func(t *testing.T) {
			if !*measure { // only check that the fleet comes up
				row.fleet.cpuTime(t, 4)
				return
			}
			few, many := time.Hour, time.Hour
			for range 3 { // other programs can only add to the time, so the least counts
				few, many = min(few, row.fleet.cpuTime(t, row.workers)), min(many, row.fleet.cpuTime(t, 10*row.workers))
			}
			growth := float64(many) / float64(few)
			table += fmt.Sprintf("| %s | %d | %.2f s | %.2f s | %.1f |\n", row.name, row.workers, few.Seconds(), many.Seconds(), growth)
			assert.LessOrEqual(t, growth, mostGrowth)
		})
	}
	if *measure {
		fmt.Print(table)
	}
}
