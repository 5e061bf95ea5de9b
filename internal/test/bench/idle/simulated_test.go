//go:build unix

// This file plays idle clusters on package memberstest, as a user's test does.

package idle

import (
	"fmt"
	"log/slog"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	manager "github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/bench/measure"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

// A simulation is a manager with equal clusters, whose machines all work.
type simulation struct {
	name     string
	clusters int
	groups   manager.Groups
	restarts bool // the service starts again every two minutes
}

func quorumWithClients() manager.Groups {
	return manager.Groups{"db": clusterworld.Group(3, "db", clusterworld.Quorum), "app": clusterworld.Group(2, "app", clusterworld.Client)}
}

func withoutCheck(g manager.Group) manager.Group {
	g.Members.Program.Health = nil
	return g
}

var simulations = []simulation{
	{name: "quorum-of-3-with-2-clients", clusters: 1, groups: quorumWithClients()},
	{name: "gang-of-8", clusters: 1, groups: manager.Groups{"rank": clusterworld.Group(8, "rank", clusterworld.Gang)}},
	{name: "task-of-8-shares", clusters: 1, groups: manager.Groups{"share": clusterworld.Group(8, "share", clusterworld.Task)}},
	{name: "5-without-a-check", clusters: 1, groups: manager.Groups{"app": withoutCheck(clusterworld.Group(5, "app", clusterworld.Plain))}},
	{name: "50-workers", clusters: 1, groups: manager.Groups{"app": clusterworld.Group(50, "app", clusterworld.Plain)}},
	{name: "20-clusters", clusters: 20, groups: quorumWithClients()},
	{name: "20-clusters-after-a-start", clusters: 20, groups: quorumWithClients(), restarts: true},
}

// simulatedLine has the name of a simulation, and the nanoseconds of CPU time and the allocations of a cluster's hour.
const simulatedLine = "simulated-hour %s %d ns %d allocations\n"

// TestSimulatedHour prints the cost of an idle hour of one cluster, including that of its machines.
func TestSimulatedHour(t *testing.T) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	for i, s := range simulations {
		t.Run(s.name, func(t *testing.T) {
			if i > 0 {
				verify.Slow(t)
			}
			clusterworld.Play(t, s.measure)
		})
	}
}

func (s simulation) measure(w *clusterworld.World) {
	machines := 0
	for _, g := range s.groups {
		machines += s.clusters * g.Machines.Count
	}
	w.Start()
	for i := range s.clusters {
		require.NoError(w.T, w.Put(strconv.Itoa(i), s.groups))
	}
	time.Sleep(5 * time.Minute)
	rented := w.Cloud.Machines()

	// More machines idle for a shorter time, so that all simulations take about equally long.
	const period = 2 * time.Minute
	periods := max(1, time.Duration(*hours)*time.Hour*5/time.Duration(machines)/period)
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	began := measure.CPUTime()
	for range periods {
		if s.restarts {
			w.Start()
		}
		time.Sleep(period)
	}
	took := measure.CPUTime() - began
	runtime.ReadMemStats(&after)

	require.Len(w.T, rented, machines)
	require.Equal(w.T, rented, w.Cloud.Machines())
	starts := 0
	for _, g := range s.groups {
		starts += len(w.Started(g.Members.Program.Command[0]))
	}
	require.Equal(w.T, machines, starts)
	clusterHours := (periods * period).Hours() * float64(s.clusters)
	fmt.Printf(simulatedLine, s.name, int64(float64(took)/clusterHours), int64(float64(after.Mallocs-before.Mallocs)/clusterHours))
}
