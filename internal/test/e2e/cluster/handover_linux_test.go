//go:build proof

// This file tests leaveCommand with three shards of PostgreSQL. Each has rows that no other has.

package cluster

import (
	"context"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const shardGroup = `
  shard:
    count: 3
    shape: {image: v1}
    membership: quorum
    drainTimeout: 10s
    command: [counted, shard, serve]
    healthCommand: [pg_isready, -h, localhost]
    leaveCommand: [shard, leave]
`

func TestAShardStaysUntilItHasHandedOver(t *testing.T) {
	long(t, postgresPrograms, func(l *lab) {
		founders := l.begin(shardGroup, 3)
		leaver, heir := founders[0], founders[1]
		sql := func(m machine, text string) {
			_, err := query(l.Context(), m.host(), text)
			require.NoError(l, err)
		}
		requireKept := func() {
			time.Sleep(longerThanATurn)
			require.True(l, leaver.isBilled(), "the machine has gone with its rows")
		}
		l.measure(shards, trial{name: "shards of PostgreSQL, a hand-over fails and crashes", newMachines: 1, restarted: []machine{leaver}, act: func() {
			l.awaitAcknowledged(leaver)
			sql(heir, "alter table inherited add constraint is_full check (false)")
			l.drain(leaver)
			await(l.T, "the status says why the hand-over fails", func() error {
				time.Sleep(time.Second)
				return l.statusHas(leaver.slot, "is_full")
			})
			requireKept()

			write(l.T, path("stall"), "")
			l.awaitStall(leaver)
			sql(heir, "alter table inherited drop constraint is_full")
			l.signal(leaver, "postgres", syscall.SIGKILL)
			l.awaitRestart(leaver)
			l.awaitStall(leaver)
			requireKept()

			require.NoError(l, os.Remove(path("stall")))
			l.settle(3, leaver)
			inherited, err := query(l.Context(), heir.host(), "select n from inherited")
			require.NoError(l, err)
			require.NotEmpty(l, inherited)
		}})
		l.requireFounders(founders...)
	})
}

// awaitStall waits until a hand-over stands still in the server of the machine.
func (l *lab) awaitStall(m machine) {
	l.Helper()
	await(l.T, "the hand-over stalls", func() error {
		require.True(l, m.isBilled(), "the machine has gone with its rows")
		sleepers, err := query(l.Context(), m.host(), "select pid from pg_stat_activity where wait_event = 'PgSleep'")
		return unless(len(sleepers) > 0, "no query sleeps (%v)", err)
	})
}

// shards has a number if any shard has it. One reader is enough, because it asks all.
var shards = database{
	writers: "shard-", readers: "shard-0",
	write: postgres.write,
	read: func(ctx context.Context, _ string) (numbers []int, err error) {
		machines, err := running("shard-")
		if err != nil {
			return nil, err
		}
		for _, m := range machines {
			own, err := query(ctx, m.host(), "select n from numbers union select n from inherited")
			if err != nil {
				return nil, err
			}
			numbers = append(numbers, own...)
		}
		return numbers, nil
	},
}
