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
	idleWrites       int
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

func measure(t *testing.T, fleets int) (c cost) {
	synctest.Test(t, func(t *testing.T) {
		s := newWorld(t, plain, fakebackend.Config{}).newSite()
		s.install()
		time.Sleep(time.Minute)

		writes := s.Writes()
		megabytes := megabytesInUse()
		cpu := cpuTime(t)
		for i := range fleets {
			s.create(fmt.Sprint("f", i), FleetSpec{Count: fleetSize})
		}
		for i := range fleets {
			for began := time.Now(); s.Ready(named(fmt.Sprint("f", i))).Reason != string(condition.Available); time.Sleep(time.Second) {
				require.Less(t, time.Since(began), time.Hour)
			}
		}
		time.Sleep(15 * time.Second) // Events and counts may follow.
		require.Equal(t, fleets*fleetSize, s.cloud.LiveTotal())
		c.cpu = cpuTime(t) - cpu
		c.megabytes = megabytesInUse() - megabytes
		c.writesPerMachine = float64(s.Writes()-writes) / float64(fleets*fleetSize)

		time.Sleep(settleTime)
		writes = s.Writes()
		time.Sleep(time.Hour)
		c.idleWrites = s.Writes() - writes
	})
	t.Logf("%d fleets: %.2f writes for each machine, %.1f s of CPU time, %.0f MB, and %d writes in an idle hour",
		fleets, c.writesPerMachine, c.cpu.Seconds(), c.megabytes, c.idleWrites)
	return c
}

func TestManyFleetsWriteLittle(t *testing.T) {
	c := measure(t, 200)
	require.LessOrEqual(t, c.writesPerMachine, maxWritesPerMachine)
	require.LessOrEqual(t, c.idleWrites, maxIdleWrites)
}

func TestMeasureTheGrowthOfTheCost(t *testing.T) {
	if !*measures {
		t.Skip("it needs -measure")
	}
	few := measure(t, 200)
	many := measure(t, 2000)
	const limit = 15.0 // for ten times the fleets
	require.LessOrEqual(t, many.writesPerMachine, maxWritesPerMachine)
	require.Less(t, many.cpu.Seconds()/few.cpu.Seconds(), limit)
	require.Less(t, many.megabytes/few.megabytes, limit)
}
