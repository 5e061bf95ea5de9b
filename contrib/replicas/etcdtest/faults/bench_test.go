//go:build proof && linux

package faults_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
)

// BenchmarkRuns has three replicas drive many small clusters, and BenchmarkNodes one
// large one. Run them with make bench ONLY=replicas.
func BenchmarkRuns(b *testing.B)  { benchmark(b, 2000, 10) }
func BenchmarkNodes(b *testing.B) { benchmark(b, 1, 20_000) }

func benchmark(b *testing.B, runs, count int) {
	s := newService(b, 1)
	s.lease = replicas.DefaultLease
	for range 3 {
		s.start(func(with *settings) { with.Instant, with.Etcd = true, s.cluster.Endpoints })
	}
	began := time.Now()
	var submits sync.WaitGroup
	places := make(chan struct{}, 64)
	for i := range runs {
		run := provisioning.RunID(fmt.Sprint("run-", i))
		shape := provisioning.ClusterShape{RunID: run, Generation: 1,
			Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: count, Shape: provisioning.NodeShape{Image: "registry.example.com/team/worker:1"}}}}
		s.shapes[run] = shape
		places <- struct{}{}
		submits.Go(func() {
			assert.NoError(b, s.client.Submit(b.Context(), shape))
			<-places
		})
	}
	submits.Wait()
	s.settle()
	b.ReportMetric(time.Since(began).Seconds(), "s/ready")
	for _, p := range s.processes {
		p.arm(point{})
		b.Logf("%s: %s, %s", p.name, p.awaitEvent(armed, "").Err, p.memory())
	}
	first := s.driver("run-0")
	before := first.cpu()
	time.Sleep(10 * time.Second)
	b.ReportMetric(float64(first.cpu()-before)/float64(10*time.Second)*100, "%cpu/idle")

	b.ReportMetric(first.end(syscall.SIGKILL).Seconds(), "s/kill")
	s.settle()
	b.ReportMetric(s.driver("run-0").end(syscall.SIGTERM).Seconds(), "s/term")
	s.settle()
	b.Logf("the last replica, with all runs: %s", s.driver("run-0").memory())

	now, err := s.etcd.Get(b.Context(), "x")
	require.NoError(b, err)
	_, err = s.etcd.Compact(b.Context(), now.Header.Revision, clientv3.WithCompactPhysical())
	require.NoError(b, err)
	status, err := s.etcd.Status(b.Context(), s.cluster.Endpoints[0])
	require.NoError(b, err)
	b.ReportMetric(float64(status.DbSizeInUse)/1e6, "MB/etcd")
}

// driver returns the replica that drives a run.
func (s *service) driver(run provisioning.RunID) *process {
	by, _ := s.drivers()
	return s.processes[slices.IndexFunc(s.processes, func(p *process) bool { return p.name == by[run] })]
}

// end ends a replica and returns how long it takes until others drive its runs.
func (p *process) end(signal syscall.Signal) time.Duration {
	began := time.Now()
	p.signal(signal)
	<-p.ended
	p.silent()
	p.awaitDrivers(p)
	return time.Since(began)
}

// memory returns the memory that a process has now and had at most.
func (p *process) memory() string {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.command.Process.Pid))
	require.NoError(p.t, err)
	var found []string
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "VmRSS") || strings.HasPrefix(line, "VmHWM") {
			found = append(found, strings.Join(strings.Fields(line), " "))
		}
	}
	return strings.Join(found, ", ")
}

// cpu returns the time that a process has used.
func (p *process) cpu() time.Duration {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.command.Process.Pid))
	require.NoError(p.t, err)
	fields := strings.Fields(string(text[strings.LastIndex(string(text), ")"):]))
	var user, system int
	_, err = fmt.Sscan(fields[12]+" "+fields[13], &user, &system)
	require.NoError(p.t, err)
	return time.Duration(user+system) * 10 * time.Millisecond
}
