//go:build proof

// This file tests a head and its workers with PostgreSQL: a primary, and two replicas that need it.

package cluster

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

var postgresPrograms = []string{"postgres", "psql"}

const postgresGroups = `
  primary:
    count: 1
    shape: {image: v1}
    health: {toleranceSeconds: 3m}
    command: [counted, postgres-member]
    healthCommand: [pg_isready, -h, localhost]
  replica:
    count: 2
    shape: {image: v1}
    health: {toleranceSeconds: 3m}
    needs: [primary]
    command: [counted, postgres-member]
    healthCommand: [sh, -c, 'psql -AtU postgres -h localhost -c "select status from pg_stat_wal_receiver" | grep -q streaming']
`

func TestPostgreSQLIsRestoredFromAReplica(t *testing.T) {
	long(t, postgresPrograms, func(l *lab) {
		primary, replicas := l.beginPostgres()
		l.measure(postgres, trial{name: "PostgreSQL, kills and reloads", act: func() {
			l.killAndReload()
			l.settle(3)
		}})
		l.measure(postgres, trial{name: "PostgreSQL, the primary dies", newMachines: 1, restarted: replicas, act: func() {
			l.powerOff(primary)
			l.awaitSuccessor(primary)
			write(l.T, path("restore-from"), l.furthest(replicas).host())
			l.settle(3, primary)
		}})
	})
}

// The replicas fail their checks too. If that counted as an outage, the primary would stay for an hour. Nobody names
// a replica to restore from, so the successor waits, and the replicas have to keep their machines and their data.
func TestPostgreSQLIsCutOff(t *testing.T) {
	long(t, postgresPrograms, func(l *lab) {
		const name = "PostgreSQL, the primary is cut off"
		primary, _ := l.beginPostgres()
		db := postgres
		db.readers = "replica-"
		var successor machine
		l.measure(db, trial{name: name, newMachines: 1, staysDown: true, act: func() {
			run(l.T, "ip", "link", "set", "link"+primary.id, "down")
			cutAt := time.Now()
			await(l.T, "no machine is up", func() error { return unless(len(l.up()) == 0, "some are") })
			successor = l.awaitSuccessor(primary)
			verify.Note(l, name+": time until it is replaced", time.Since(cutAt).Round(time.Second))
		}})
		data := "/proc/" + l.pidOf(successor) + "/root/run/postgres"
		require.DirExists(l, data)
		require.NoFileExists(l, data+"/PG_VERSION", "the successor has created an empty database")
	})
}

func (l *lab) beginPostgres() (primary machine, replicas []machine) {
	l.Helper()
	up := l.begin(postgresGroups, 3)
	require.Equal(l, "primary-0", up[0].slot)
	_, err := query(l.Context(), up[0].host(), "create table numbers (n int)")
	require.NoError(l, err)
	return up[0], up[1:]
}

// awaitSuccessor waits until another machine has started the command of the slot.
func (l *lab) awaitSuccessor(m machine) machine {
	l.Helper()
	var now []machine
	await(l.T, m.slot+" has a new machine", func() (err error) {
		now, err = running(m.slot)
		require.NoError(l, err)
		return unless(len(now) == 1 && now[0] != m, "it has %v", now)
	})
	return now[0]
}

// furthest returns the replica with the longest log. A write that was not acknowledged may have reached only one,
// and that replica could not follow a copy of the other.
func (l *lab) furthest(replicas []machine) (best machine) {
	l.Helper()
	var longest int
	for _, m := range replicas {
		position, err := query(l.Context(), m.host(), "select pg_last_wal_replay_lsn() - '0/0'")
		require.NoError(l, err)
		if position[0] > longest {
			best, longest = m, position[0]
		}
	}
	return best
}

// postgres has a row for each number.
var postgres = database{
	writers: "primary-", readers: "primary-",
	write: func(ctx context.Context, host string, number int) error {
		_, err := query(ctx, host, fmt.Sprintf("insert into numbers values (%d)", number))
		return err
	},
	read: func(ctx context.Context, host string) ([]int, error) {
		return query(ctx, host, "select n from numbers")
	},
}

func query(ctx context.Context, host, sql string) ([]int, error) {
	out, err := exec.CommandContext(ctx, "psql", "-qAt", "-U", "postgres", "-h", host, "-c", sql).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	return parseNumbers(strings.Fields(string(out)))
}
