//go:build unix

package kube_test

import (
	"flag"
	"fmt"
	"runtime"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
)

var measures = flag.Bool("measure", false, "run the benchmarks, which take minutes")

const (
	fleetSize           = 5
	maxWritesPerMachine = 2.0
	maxIdleWrites       = 500 // in an hour
)

// A cost is what it takes to bring some fleets up. The time and the memory include the API server and the provider.
type cost struct {
	writesPerMachine float64
	cpu              time.Duration
	megabytes        float64
}

func cpuTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	require.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func megabytesInUse() float64 {
	runtime.GC()
	runtime.GC() // The first only moves what the pools hold.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc+stats.StackInuse) / 1e6
}

// awaitAvailable looks once a second.
func (s *site) awaitAvailable(name string) {
	began := time.Now()
	for s.Ready(named(name)).Reason != string(condition.Available) {
		require.Less(s.T, time.Since(began), time.Hour)
		time.Sleep(time.Second)
	}
}

// bringUp installs an operator, and creates all fleets at once.
func (s *site) bringUp(fleets int) cost {
	s.install()
	time.Sleep(time.Minute)
	writes := s.Writes()
	megabytes := megabytesInUse()
	cpu := cpuTime(s.T)

	for i := range fleets {
		s.create(fmt.Sprint("f", i), FleetSpec{Count: fleetSize})
	}
	for i := range fleets {
		s.awaitAvailable(fmt.Sprint("f", i))
	}
	time.Sleep(15 * time.Second) // Events and counts may follow.
	require.Equal(s.T, fleets*fleetSize, s.cloud.LiveTotal())

	c := cost{
		writesPerMachine: float64(s.Writes()-writes) / float64(fleets*fleetSize),
		cpu:              cpuTime(s.T) - cpu,
		megabytes:        megabytesInUse() - megabytes,
	}
	s.Logf("%d fleets: %.2f writes for each machine, %.1f s of CPU time, %.0f MB", fleets, c.writesPerMachine, c.cpu.Seconds(), c.megabytes)
	require.LessOrEqual(s.T, c.writesPerMachine, maxWritesPerMachine)
	return c
}

func TestManyFleetsWriteLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newWorld(t, plain, fakebackend.Config{}).newSite()
		s.bringUp(200)
		before := s.Writes()
		time.Sleep(time.Hour)
		t.Log("writes in an idle hour:", s.Writes()-before)
		require.LessOrEqual(t, s.Writes()-before, maxIdleWrites)
	})
}

func TestMeasureTheGrowthOfTheCost(t *testing.T) {
	if !*measures {
		t.Skip("it needs -measure")
	}
	measure := func(fleets int) (c cost) {
		synctest.Test(t, func(t *testing.T) { c = newWorld(t, plain, fakebackend.Config{}).newSite().bringUp(fleets) })
		return c
	}
	few := measure(200)
	many := measure(2000)
	const limit = 15.0 // for ten times the fleets
	require.Less(t, many.cpu.Seconds()/few.cpu.Seconds(), limit)
	require.Less(t, many.megabytes/few.megabytes, limit)
}
