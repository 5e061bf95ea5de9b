//go:build proof

// This file takes the store from a service with a database, or gives it an old one, as in docs/provisiond.md.

package cluster

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// clientOf returns a group that writes the addresses of another one to its log.
func clientOf(group string) string {
	return fmt.Sprintf("  app: {count: 1, needs: [%s], command: [sh, -c, 'echo \"hosts=$SWACTOR_HOSTS_%s.\"; exec sleep infinity']}\n", group, strings.ToUpper(group))
}

func TestEtcdIsTakenBackWithoutAStore(t *testing.T) {
	long(t, etcdPrograms, func(l *lab) {
		up := l.begin(l.etcdGroup(3, "v1")+clientOf("etcd"), 4)
		l.measureRestore(etcd, "no store", up, l.loseStore)
		l.measure(etcd, trial{name: "etcd, a drain after a lost store", newMachines: 1, act: func() {
			l.drain(up[0])
			l.settle(4, up[0])
		}})
	})
}

func TestEtcdIsTakenBackAfterARestore(t *testing.T) {
	long(t, etcdPrograms, func(l *lab) {
		old := l.beginEtcd()
		l.do("backup", path("monday"))
		l.change(l.etcdGroup(3, "v2") + clientOf("etcd"))
		l.measureRestore(etcd, "a backup from before a rollout", l.settle(4, old...), l.restoreStore)
	})
}

func TestASinglePostgreSQLIsTakenBackWithoutAStore(t *testing.T) {
	long(t, postgresPrograms, func(l *lab) {
		l.beginSingle()
		l.change(l.singleGroup("v1") + clientOf("db"))
		l.measureRestore(single, "no store", l.settle(2), l.loseStore)
	})
}

func TestASinglePostgreSQLIsTakenBackAfterARestore(t *testing.T) {
	long(t, postgresPrograms, func(l *lab) {
		old := l.beginSingle()[0]
		l.do("backup", path("monday"))
		l.saveBackup(old)
		l.change(l.singleGroup("v2") + clientOf("db"))
		l.do("drain", "-force", old.slot)
		l.measureRestore(single, "a backup from before a new image", l.settle(2, old), l.restoreStore)
	})
}

func (l *lab) loseStore() { require.NoError(l, os.Remove(path("provisiond.state/store.db"))) }

func (l *lab) restoreStore() {
	write(l.T, path("provisiond.state/store.db"), read(l.T, path("monday/store.db")))
}

// measureRestore harms the store while the service is down, and resumes. The last of the machines that are up is the
// client. It has no data, so it is replaced, and its successor has to get the addresses of the same members.
func (l *lab) measureRestore(db database, name string, up []machine, harm func()) {
	l.Helper()
	members, app := up[:len(up)-1], up[len(up)-1]
	var hosts []string
	for _, m := range members {
		hosts = append(hosts, m.host())
	}
	l.measure(db, trial{name: db.name + ", " + name, newMachines: 1, act: func() {
		l.killService()
		harm()
		l.startService()
		await(l.T, "the service has paused by itself", func() error { return l.statusHas("The cluster is paused, because") })
		l.awaitAcknowledged(members...)
		l.do("resume")
		await(l.T, "the members are up", func() error {
			now := l.up()
			return unless(len(now) >= len(members) && slices.Equal(now[:len(members)], members), "these are: %v", now)
		})
		after := l.settle(len(up), app)
		require.Equal(l, members, after[:len(members)])
		require.Contains(l, l.logOf(after[len(members)]), "hosts="+strings.Join(hosts, ",")+".")
		l.awaitAcknowledged(members...)
	}})
}
