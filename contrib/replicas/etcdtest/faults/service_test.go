//go:build proof && linux

package faults_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/contrib/replicas/etcdtest"
	"github.com/swactor/provisioning/contrib/replicas/internal/etcdprocess"
)

var classes = []string{"token", "name", "label"}

// service is an etcd cluster, a provider, and the replicas that share both. Each run
// has machines of one class, and its name begins with the class.
type service struct {
	*bell
	t        testing.TB
	lease    time.Duration
	cluster  *etcdtest.Cluster
	etcd     *clientv3.Client
	provider *provider
	client   *replicas.Replica // drives nothing

	mu        sync.Mutex
	processes []*process
	events    []event
	shapes    map[provisioning.RunID]provisioning.ClusterShape // as submitted last
}

// process is a replica in a process of its own.
type process struct {
	*service
	name    string
	command *exec.Cmd
	input   io.Writer
	ended   chan struct{}
	toEtcd  *wire // nil if there are several members
	toCloud *wire // to the provider
}

// startEtcd starts a single member as a process. Several run in this process, where a test
// can stop their leader.
func startEtcd(t testing.TB, members int) *etcdtest.Cluster {
	if members == 1 {
		return &etcdtest.Cluster{Endpoints: []string{etcdprocess.Start(t).Endpoint}}
	}
	return etcdtest.Start(t, members)
}

func newService(t testing.TB, members int) *service {
	s := &service{t: t, lease: replicas.MinLease, bell: new(bell), cluster: startEtcd(t, members), shapes: make(map[provisioning.RunID]provisioning.ClusterShape)}
	s.provider, s.etcd = newProvider(t, s.bell), s.cluster.Client(t)
	var err error
	s.client, err = replicas.New(replicas.Config{Etcd: s.etcd, Controller: func(provisioning.RunID) (provisioning.ControllerConfig, error) {
		panic("this replica drives nothing")
	}})
	require.NoError(t, err)
	return s
}

// await waits until something is true.
func (s *service) await(what string, isTrue func() bool) {
	s.t.Helper()
	s.bell.await(s.t, what, isTrue, s.history)
}

// start starts a replica and waits until it is a member.
func (s *service) start(change ...func(*settings)) *process {
	s.t.Helper()
	s.mu.Lock()
	name := fmt.Sprint("replica", len(s.processes))
	s.mu.Unlock()
	p := &process{service: s, name: name, ended: make(chan struct{}), toCloud: newWire(s.t, s.provider.address, s.bell)}
	with := settings{Name: name, Etcd: s.cluster.Endpoints, Provider: "http://" + p.toCloud.address, Lease: s.lease}
	if len(with.Etcd) == 1 {
		p.toEtcd = newWire(s.t, with.Etcd[0], s.bell)
		with.Etcd = []string{p.toEtcd.address}
	}
	for _, c := range change {
		c(&with)
	}
	text, err := json.Marshal(with)
	require.NoError(s.t, err)
	exe, err := os.Executable()
	require.NoError(s.t, err)
	p.command = exec.Command(exe)
	p.command.Env = append(os.Environ(), replicaVariable+"="+string(text))
	p.command.Stderr = os.Stderr
	p.input, err = p.command.StdinPipe()
	require.NoError(s.t, err)
	output, err := p.command.StdoutPipe()
	require.NoError(s.t, err)

	now, err := s.etcd.Get(s.t.Context(), "provisioning/members/", clientv3.WithPrefix())
	require.NoError(s.t, err)
	joins := s.etcd.Watch(s.t.Context(), "provisioning/members/", clientv3.WithPrefix(), clientv3.WithFilterDelete(), clientv3.WithRev(now.Header.Revision+1))
	require.NoError(s.t, p.command.Start())
	s.t.Cleanup(func() {
		p.command.Process.Kill()
		<-p.ended
	})
	go p.read(output)
	select {
	case <-joins:
	case <-p.ended:
		require.Fail(s.t, "the replica has ended")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.processes = append(s.processes, p)
	return p
}

// read reads the events of a replica until it ends.
func (p *process) read(output io.Reader) {
	for lines := json.NewDecoder(output); ; {
		var e event
		if lines.Decode(&e) != nil {
			break
		}
		p.add(e)
	}
	p.command.Wait() // most processes are killed
	close(p.ended)
	p.ring()
}

// awaitEvent waits for an event of a replica. "" stands for any run.
func (p *process) awaitEvent(kind replicas.EventKind, run provisioning.RunID) (found event) {
	p.t.Helper()
	p.await(fmt.Sprintf("%s of %s at %s", kind, run, p.name), func() bool {
		for _, e := range p.history() {
			if e.Kind == kind && e.By == p.name && (e.Run == run || run == "") {
				found = e
			}
		}
		return found.Kind != ""
	})
	return found
}

// arm has a replica stop itself at a point.
func (p *process) arm(at point) {
	p.t.Helper()
	require.NoError(p.t, json.NewEncoder(p.input).Encode(at))
	p.awaitEvent(armed, at.Run)
}

func (p *process) signal(s syscall.Signal) {
	p.t.Helper()
	require.NoError(p.t, p.command.Process.Signal(s))
}

// silent records that a replica drives nothing from now on.
func (p *process) silent() { p.add(event{Kind: stopped, At: time.Now(), By: p.name}) }

// awaitDrivers waits until every run has a driver that is not a given replica.
func (s *service) awaitDrivers(not *process) {
	s.t.Helper()
	s.await("every run has a driver", func() bool {
		by, _ := s.drivers()
		return len(by) == len(s.submitted()) && (not == nil || !slices.Contains(slices.Collect(maps.Values(by)), not.name))
	})
}

func (s *service) submitted() map[provisioning.RunID]provisioning.ClusterShape {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.shapes)
}

// submit gives runs the next generation, with an image. It does not wait for answers.
func (s *service) submit(image string, runs ...provisioning.RunID) (submits *sync.WaitGroup) {
	submits = new(sync.WaitGroup)
	for _, run := range runs {
		s.mu.Lock()
		shape := provisioning.ClusterShape{RunID: run, Generation: s.shapes[run].Generation + 1,
			Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: size(run), Shape: provisioning.NodeShape{Image: image}}}}
		s.shapes[run] = shape
		s.mu.Unlock()
		submits.Go(func() {
			ctx, stop := context.WithTimeout(s.t.Context(), patience)
			defer stop()
			if err := s.client.Submit(ctx, shape); err != nil && s.t.Context().Err() == nil {
				s.t.Errorf("submit %s: %v", run, err)
			}
		})
	}
	return submits
}

// size returns how many nodes a run has. With one node, a run makes one call at a time, so
// a test knows which one it stops.
func size(run provisioning.RunID) int {
	if strings.HasPrefix(string(run), "name-") {
		return 3
	}
	return 1
}

// update gives all runs another image. It does not wait for answers.
func (s *service) update(image string) {
	s.submit(image, slices.Collect(maps.Keys(s.submitted()))...)
}

// fill submits runs until each replica drives some of each class, and waits until they
// are ready.
func (s *service) fill() {
	s.t.Helper()
	for _, class := range classes {
		for number := 0; ; number++ {
			by, _ := s.drivers()
			if !slices.ContainsFunc(s.processes, func(p *process) bool { return p.runOf(class, by) == "" }) {
				break
			}
			s.submit("v1", provisioning.RunID(fmt.Sprintf("%s-%d", class, number))).Wait()
			s.awaitDrivers(nil)
		}
	}
	s.settle()
}

// runOf returns a run of a class that the replica drives, or "".
func (p *process) runOf(class string, by map[provisioning.RunID]string) provisioning.RunID {
	for _, run := range slices.Sorted(maps.Keys(by)) {
		if strings.HasPrefix(string(run), class+"-") && by[run] == p.name {
			return run
		}
	}
	return ""
}

// settle waits until each run has a driver that has it converged.
func (s *service) settle() {
	s.t.Helper()
	s.awaitDrivers(nil)
	for run, shape := range s.submitted() {
		claimed := s.claimed(run)
		s.awaitStatus(run, "the run converges", func(s replicas.Status) bool {
			return s.Cluster.Converged && s.Cluster.Generation == shape.Generation && s.At.After(claimed.At)
		})
	}
}

// awaitStatus waits until the owner of a run has put something on record.
func (s *service) awaitStatus(run provisioning.RunID, what string, isTrue func(replicas.Status) bool) {
	s.t.Helper()
	ctx, stop := context.WithTimeout(s.t.Context(), patience)
	defer stop()
	var last replicas.Status
	for status, err := range s.client.Watch(ctx, run) {
		if last = status; err != nil || isTrue(status) {
			require.NoError(s.t, err)
			return
		}
	}
	require.Fail(s.t, "this did not happen: "+what, "%s: %+v", run, last)
}

// loseLeader ends the leader of etcd and waits until there is another one.
func (s *service) loseLeader() {
	s.t.Helper()
	i := slices.IndexFunc(s.cluster.Members, func(m *embed.Etcd) bool { return m.Server.Leader() == m.Server.MemberID() })
	require.GreaterOrEqual(s.t, i, 0)
	leader, other := s.cluster.Members[i], s.cluster.Members[(i+1)%len(s.cluster.Members)]
	began := time.Now()
	leader.Server.HardStop() // it does not name a successor
	for {
		changed := other.Server.LeaderChangedNotify()
		if now := other.Server.Leader(); now != 0 && now != leader.Server.MemberID() {
			break
		}
		<-changed
	}
	s.t.Logf("etcd had no leader for %v", time.Since(began).Round(time.Millisecond))
	s.add(event{Kind: elected, At: time.Now()})
}
