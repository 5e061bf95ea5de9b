//go:build proof

// This file tests a quorum with etcd, and the scripts of provisiond's example.

package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var etcdPrograms = []string{"etcd", "etcdctl"}

func TestEtcdIsDrainedWhileTheServiceIsKilled(t *testing.T) {
	isolated(t, etcdPrograms, func(l *lab) {
		old := l.beginEtcd()
		l.measure(etcd, trial{name: "etcd, drain with kill -9", newMachines: 3, act: func() {
			l.killInFirstTurn(old)
			time.Sleep(5 * time.Second)
			l.startService()
			l.settleEtcd(3, old...)
		}})
	})
}

func TestEtcdIsDrainedWhileTheServiceIsDown(t *testing.T) {
	long(t, etcdPrograms, func(l *lab) {
		old := l.beginEtcd()
		crashed := make([]machine, 1) // it is known only once another member has the turn
		l.measure(etcd, trial{name: "etcd, drain with an outage", newMachines: 3, restarted: crashed, act: func() {
			crashed[0] = l.killInFirstTurn(old)[0]
			time.Sleep(5 * time.Minute)
			l.signal(crashed[0], "etcd", syscall.SIGKILL)
			l.awaitRestart(crashed...)
			time.Sleep(5 * time.Minute)
			l.startService()
			l.settleEtcd(3, old...)
		}})
	})
}

// If etcd still listed the two members that have left, the drain would leave it two of five, and it would never recover.
func TestEtcdGrowsAndShrinks(t *testing.T) {
	long(t, etcdPrograms, func(l *lab) {
		old := l.beginEtcd()
		l.measure(etcd, trial{name: "etcd, 3 to 5 to 3 and a drain", newMachines: 3, act: func() {
			for _, count := range []int{5, 3} {
				l.change(l.etcdGroup(count, "v1"))
				l.settleEtcd(count)
			}
			l.drain(old[0])
			l.settleEtcd(3, old[0])
		}})
	})
}

func TestEtcdKeepsItsMachinesThroughCrashes(t *testing.T) {
	long(t, etcdPrograms, func(l *lab) {
		crashed := l.beginEtcd()[:2]
		l.measure(etcd, trial{name: "etcd, kills and reloads", act: func() {
			l.killAndReload()
			l.settleEtcd(3)
		}})
		l.measure(etcd, trial{name: "etcd, two crash", restarted: crashed, act: func() {
			for _, m := range crashed {
				l.signal(m, "etcd", syscall.SIGKILL)
			}
			l.awaitRestart(crashed...)
			l.settleEtcd(3)
		}})
	})
}

// The member that hangs has to go first, because the other two are the majority.
func TestEtcdIsRolledOutWhileAMemberHangs(t *testing.T) {
	long(t, etcdPrograms, func(l *lab) {
		old := l.beginEtcd()
		hung := old[2]
		if l.leadsEtcd(hung) { // the time of an election would be etcd's, and not that of the rollout
			hung = old[1]
		}
		l.measure(etcd, trial{name: "etcd, rollout while one hangs", newMachines: 3, act: func() {
			l.signal(hung, "etcd", syscall.SIGSTOP)
			await(l.T, "the member that hangs is suspected", func() error { return l.wasSuspected(hung) })
			require.NotContains(l, l.up(), hung)
			l.change(l.etcdGroup(3, "v2"))
			l.settleEtcd(3, old...)
		}})
	})
}

func TestEtcdSurvivesAPowerCut(t *testing.T) {
	isolated(t, etcdPrograms, func(l *lab) {
		l.measurePowerCut(etcd, l.beginEtcd(), 0)
		l.settleEtcd(3)
	})
}

func TestEtcdComesBackWithoutTheService(t *testing.T) {
	long(t, etcdPrograms, func(l *lab) {
		members := l.beginEtcd()
		l.measureReturnWithoutService(etcd, members)
		l.measureReboots(etcd, members)
		l.settleEtcd(3)
	})
}

// etcdGroup returns the group of the example with its three scripts. Elections get three times as long as
// by default, so that a busy computer starts none.
func (l *lab) etcdGroup(count int, image string) string {
	return replace(l.T, l.exampleGroup("etcd"), "    count: 3\n", fmt.Sprintf(`    count: %d
    shape: {image: %s}
    env: {ETCD_HEARTBEAT_INTERVAL: "300", ETCD_ELECTION_TIMEOUT: "3000"}
`, count, image))
}

func (l *lab) beginEtcd() []machine {
	l.Helper()
	return l.begin(l.etcdGroup(3, "v1"), 3)
}

// settleEtcd also waits until etcd's own list has exactly the machines that are up.
func (l *lab) settleEtcd(count int, gone ...machine) {
	l.Helper()
	l.settle(count, gone...)
	await(l.T, fmt.Sprintf("etcd lists these %d", count), func() error {
		var up, listed []string
		for _, m := range l.up() {
			up = append(up, m.host())
		}
		if len(up) != count {
			return fmt.Errorf("these are up: %v", up)
		}
		var answer struct{ Members []struct{ Name string } }
		if err := callEtcd(l.Context(), up[0], "cluster/member/list", nil, &answer); err != nil {
			return err
		}
		for _, m := range answer.Members {
			listed = append(listed, m.Name)
		}
		slices.Sort(up)
		slices.Sort(listed)
		return unless(slices.Equal(up, listed), "it lists %q, and %q are up", listed, up)
	})
}

// killInFirstTurn drains all members, and kills the service once the first has its turn. It returns the others.
func (l *lab) killInFirstTurn(members []machine) (others []machine) {
	l.Helper()
	l.drain(members...)
	await(l.T, "a member has its turn", func() error {
		others = l.up()
		return unless(len(others) < len(members), "all are up")
	})
	l.killService()
	require.NotEmpty(l, others)
	require.Subset(l, members, others, "the first turn is over")
	return others
}

func (l *lab) leadsEtcd(m machine) bool {
	l.Helper()
	var status struct {
		Leader string
		Header struct {
			Member string `json:"member_id"`
		}
	}
	require.NoError(l, callEtcd(l.Context(), m.host(), "maintenance/status", nil, &status))
	return status.Leader == status.Header.Member
}

// etcd has a key for each number.
var etcd = database{
	name: "etcd", server: "etcd",
	writers: "etcd-", readers: "etcd-",
	write: func(ctx context.Context, host string, number int) error {
		return callEtcd(ctx, host, "kv/put", map[string][]byte{"key": []byte(strconv.Itoa(number))}, new(struct{}))
	},
	read: func(ctx context.Context, host string) ([]int, error) {
		var answer struct{ KVs []struct{ Key []byte } }
		// A colon follows the digits in ASCII.
		if err := callEtcd(ctx, host, "kv/range", map[string][]byte{"key": []byte("0"), "range_end": []byte(":")}, &answer); err != nil {
			return nil, err
		}
		var keys []string
		for _, kv := range answer.KVs {
			keys = append(keys, string(kv.Key))
		}
		return parseNumbers(keys)
	},
}

func callEtcd(ctx context.Context, host, method string, fields map[string][]byte, answer any) error {
	body, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+host+":2379/v3/"+method, bytes.NewReader(body))
	if err != nil {
		return err
	}
	return send(request, answer)
}
