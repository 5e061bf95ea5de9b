package reserve_test

import (
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/bench/jobtrace"
	"github.com/swactor/provisioning/internal/test/verify"
)

// This is a test and no benchmark, because synctest needs a testing.T.
var (
	measure = flag.Bool("measure", false, "measure for make bench ONLY=pool, instead of running only the smallest case")
	traces  = flag.String("traces", "", jobtrace.Usage)
)

// diskPrice is what a stopped machine costs, as a share of a running one.
const diskPrice = 0.02

// figures are the result of a replay.
type figures struct {
	mean, p95 float64 // of the waits, in seconds
	cost      float64 // over the time of the jobs
	machines  int
}

func TestMeasureReserve(t *testing.T) {
	verify.Slow(t)
	all, err := jobtrace.Load(*traces)
	require.NoError(t, err)
	for _, trace := range all {
		if !*measure {
			trace = trace.Sample()
		}
		title := fmt.Sprintf("%s: %d jobs", trace.Name, len(trace.Jobs))
		fmt.Println(title)
		for _, row := range []settings{
			{boot: 92 * time.Second},
			{boot: 92 * time.Second, start: 15 * time.Second, reserve: 20},
			{boot: 92 * time.Second, start: 40 * time.Second, reserve: 20},
			{boot: 25 * time.Second},
		} {
			row.max = 200
			for _, row.singleUse = range []bool{false, true} {
				t.Run(fmt.Sprintf("boot=%v,start=%v,singleUse=%t", row.boot.Seconds(), row.start.Seconds(), row.singleUse), func(t *testing.T) {
					ofPool, ofScaler := replay(t, row, false, trace.Jobs), replay(t, row, true, trace.Jobs)
					if title == "ci-linux.csv: 5487 jobs" && row.start == 15*time.Second {
						assert.LessOrEqual(t, max(ofPool.mean, ofScaler.mean), 20.0, "the mean wait")
						assert.LessOrEqual(t, max(ofPool.cost, ofScaler.cost), 1.35, "the cost")
						assert.LessOrEqual(t, ofScaler.mean-ofPool.mean, 3.0, "the mean wait that the scaler adds")
					}
				})
			}
		}
	}
}

// replay runs the jobs, gives all machines back, and prints a row.
func replay(t *testing.T, s settings, scaler bool, jobs []jobtrace.Job) (f figures) {
	s.scaler = scaler
	synctest.Test(t, func(t *testing.T) {
		w, began := newWorld(t, s, 1), time.Now()
		w.Group.Health = p.Health{} // checks would change nothing here, and take most of the time
		w.restart()
		var running sync.WaitGroup
		var work float64
		for i, j := range jobs {
			time.Sleep(time.Until(began.Add(j.At)))
			running.Go(func() { w.job(fmt.Sprint(i), j.Took) })
			work += j.Took.Seconds()
		}
		running.Wait()
		w.tearDown()
		slices.Sort(w.Waits)
		f.p95, f.machines = w.Waits[(len(jobs)-1)*95/100].Seconds(), len(w.Hosts)
		for _, wait := range w.Waits {
			f.mean += wait.Seconds() / float64(len(jobs))
		}
		for _, h := range w.Hosts {
			f.cost += (h.GoneAt.Sub(h.RentedAt).Seconds() - (1-diskPrice)*h.StoppedFor(h.GoneAt).Seconds()) / work
		}
	})
	fmt.Printf("  %-6s boot %v, start %v, Reserve %2d, single use %-5t: wait mean %5.1f s, p95 %3.0f s; cost %.3f; %4d machines\n",
		map[bool]string{false: "pool", true: "scaler"}[scaler], s.boot.Seconds(), s.start.Seconds(), s.reserve, s.singleUse, f.mean, f.p95, f.cost, f.machines)
	return f
}
