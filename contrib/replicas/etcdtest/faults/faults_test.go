//go:build proof && linux

// Package faults tests what real faults of replicas cost. The replicas are processes of
// their own. Each test first requires that its fault has happened.
package faults_test

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
)

// newTrio returns a service with three replicas. victim drives a run of each class.
func newTrio(t *testing.T, change ...func(*settings)) (s *service, victim *process, runs map[string]provisioning.RunID) {
	s = newService(t, 1)
	victim = s.start(change...)
	s.start()
	s.start()
	s.fill()
	by, _ := s.drivers()
	runs = make(map[string]provisioning.RunID)
	for _, class := range classes {
		runs[class] = victim.runOf(class, by)
	}
	return s, victim, runs
}

// A replica is killed while a create is on its way.
func TestKill(t *testing.T) {
	s, victim, _ := newTrio(t)
	victim.toCloud.cutBefore("POST /create/")
	s.update("v2")
	victim.toCloud.awaitHeld(t)
	victim.signal(syscall.SIGKILL)
	<-victim.ended
	victim.silent()
	victim.toCloud.heal()
	s.awaitDrivers(victim)
	s.check()
}

// A replica stands still at a point of a pass until others have taken its runs over.
// Then it continues there.
func TestStop(t *testing.T) {
	for _, test := range []struct {
		where where
		class string
		// long: the successor has all machines before the replica continues.
		long bool
		// slow: -short leaves the case out.
		slow bool
	}{
		{where: beforeCommit, class: "label"},
		{where: afterCommit, class: "label", slow: true},
		{where: beforeCall, class: "token"},
		{where: insideClient, class: "label"},
		{where: insideClient, class: "label", long: true}, // trap 1: one attempt has two machines
		{where: insideClient, class: "name", long: true},
		{where: insideClient, class: "token", long: true, slow: true},
	} {
		name := string(test.where) + "/" + test.class
		if test.long {
			name += "/long"
		}
		t.Run(name, func(t *testing.T) {
			if test.slow && testing.Short() {
				t.Skip("too slow for -short; make e2e ONLY=replicas runs it")
			}
			s, victim, runs := newTrio(t)
			run := runs[test.class]
			victim.arm(point{Where: test.where, Run: run})
			s.update("v2")
			victim.awaitEvent(stopped, run)
			s.awaitDrivers(victim)
			if test.long {
				s.settle()
			}
			victim.signal(syscall.SIGCONT)
			victim.awaitEvent(continued, run)
			if test.where == beforeCommit {
				victim.awaitEvent(lateRefused, run)
			}
			victim.awaitEvent(replicas.Lost, run)
			if test.where == insideClient {
				victim.awaitLate(run)
			}
			s.check()
			if test.where != insideClient {
				require.Empty(t, victim.late(run))
			}
			if !test.long {
				require.Zero(t, s.provider.damage("label", s.submitted()).Twice)
			}
		})
	}
}

// Trap 2: a replica loses the network with a create on its way, and gives the call up.
// When the network heals, the create arrives, unless the connection was reset.
func TestPartition(t *testing.T) {
	for _, lingers := range []bool{true, false} {
		t.Run(fmt.Sprintf("lingers=%v", lingers), func(t *testing.T) {
			if !lingers && testing.Short() {
				t.Skip("too slow for -short; make e2e ONLY=replicas runs it")
			}
			s, victim, runs := newTrio(t, func(with *settings) { with.Lingers = lingers })
			victim.toCloud.cutBefore("POST /create/" + string(runs["label"]) + " ")
			s.update("v2")
			victim.toCloud.awaitHeld(t)
			victim.toEtcd.cut()
			victim.silent()
			s.awaitDrivers(victim)
			victim.awaitEvent(replicas.Lost, runs["label"])
			_, closed := victim.toCloud.fault()
			require.NotZero(t, closed, "the call was given up")
			victim.toEtcd.heal()
			victim.toCloud.heal()
			if lingers {
				victim.awaitLate(runs["label"])
			}
			s.check()
			if !lingers {
				require.Empty(t, victim.late(""))
			}
		})
	}
}

// Trap 1: a replica that was replaced believes that a machine is lost, which works. It
// must put that on record before it destroys the machine, and it cannot.
func TestStaleReplicaDestroysNothing(t *testing.T) {
	s, victim, runs := newTrio(t)
	run := runs["label"]
	key := provisioning.ExternalKey{Run: run, Node: "w-0", Attempt: 1}
	victim.arm(point{Where: beforeCommit, Run: run, Lost: key.Token()})
	victim.awaitEvent(stopped, run)
	s.awaitDrivers(victim)
	victim.signal(syscall.SIGCONT)
	victim.awaitEvent(lateRefused, run)
	victim.awaitEvent(replicas.Lost, run)
	s.check()
	require.Empty(t, victim.late(""))
}

// Trap 6: etcd ends a lease early. The replica does not know it yet, and one of its creates
// arrives later.
func TestLeaseEndsEarly(t *testing.T) {
	s, victim, runs := newTrio(t, func(with *settings) { with.Lingers = true })
	run := runs["label"]
	victim.toCloud.cutBefore("POST /create/" + string(run) + " ")
	s.update("v2")
	victim.toCloud.awaitHeld(t)
	key := s.provider.missing(run, victim)
	owner, err := s.etcd.Get(t.Context(), "provisioning/owners/"+string(run))
	require.NoError(t, err)
	victim.toEtcd.cut()
	victim.silent()
	_, err = s.etcd.Revoke(t.Context(), clientv3.LeaseID(owner.Kvs[0].Lease))
	require.NoError(t, err)
	s.await("a successor has looked for the machine three times, or has bought it", func() bool {
		times, has := s.provider.looked(key, s.claimed(run).At)
		return times >= 3 || has
	})
	victim.toEtcd.heal()
	victim.toCloud.heal()
	victim.awaitLate(run)
	s.check()
	require.Zero(t, s.provider.damage("label", s.submitted()).Twice)
}

// Trap 7: the answers to renewals come late. The lease must count from before a renewal
// was sent. So the replica gives its calls up before another one claims the run.
func TestSlowRenewals(t *testing.T) {
	s := newService(t, 1)
	s.lease = replicas.DefaultLease
	victim := s.start(func(with *settings) { with.SlowRenewals = 2300 * time.Millisecond })
	s.start()
	s.fill()
	by, _ := s.drivers()
	run := victim.runOf("token", by)
	victim.toCloud.cutBefore("POST /create/" + string(run) + " ")
	s.update("v2")
	victim.toCloud.awaitHeld(t)
	victim.toEtcd.cut()
	victim.silent()
	s.awaitDrivers(victim)
	_, closed := victim.toCloud.fault()
	require.NotZero(t, closed, "the call was given up")
	require.True(t, closed.Before(s.claimed(run).At), "in time")
	victim.toEtcd.heal()
	victim.toCloud.heal()
	s.check()
}

// Trap 5: etcd loses its leader, with the shortest lease. No replica stands down.
func TestLeaderIsLost(t *testing.T) {
	s := newService(t, 3)
	s.start()
	s.start()
	s.start()
	s.fill()
	s.update("v2")
	s.loseLeader()
	s.check()
	_, gaps := s.drivers()
	require.Empty(t, gaps)
}

// Each replica is replaced by a new one.
func TestRedeploy(t *testing.T) {
	s, _, _ := newTrio(t)
	s.update("v2")
	for _, p := range slices.Clone(s.processes) {
		s.start()
		p.signal(syscall.SIGTERM)
		<-p.ended
		p.awaitEvent(left, "")
	}
	s.check()
}

// A replica that joins takes only its share.
func TestJoin(t *testing.T) {
	s, _, _ := newTrio(t)
	var more []provisioning.RunID
	for i := range 40 { // so many that the next replica gets some
		more = append(more, provisioning.RunID(fmt.Sprint("token-", 100+i)))
	}
	s.submit("v1", more...).Wait()
	s.awaitDrivers(nil)
	before, _ := s.drivers()
	s.update("v2")
	joined := s.start()
	joined.awaitEvent(replicas.Claimed, "")
	s.check()
	after, _ := s.drivers()
	moved := 0
	for run, driver := range after {
		if driver != before[run] {
			require.Equal(t, joined.name, driver)
			moved++
		}
	}
	require.NotZero(t, moved)
}

// Trap 11: without a fault, nothing looks like one.
func TestNoFault(t *testing.T) {
	s, victim, _ := newTrio(t)
	s.update("v2")
	s.check()
	held, closed := victim.toCloud.fault()
	require.Zero(t, held)
	require.Zero(t, closed)
	require.Empty(t, victim.late(""))
	_, gaps := s.drivers()
	require.Empty(t, gaps)
}
