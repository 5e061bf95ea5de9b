#!/bin/sh
# This is the leave command. It makes the primary read-only for good, waits until the successor has every write, and
# only then promotes it. It may be killed at any line, and is repeated until it succeeds, so it goes only by what the disk
# and the two servers say.
# shellcheck source-path=SCRIPTDIR source=common.sh
. "$SWACTOR_FILES/common.sh"

# await TEXT COMMAND... gives up after half a minute, so that the status shows the text. It gives up at once if the upstream
# has moved or is gone, because change.sh needs the lock to deal with that.
await() {
	text=$1 deadline=$(($(date +%s) + 30))
	shift
	until "$@" 2>/dev/null; do
		other_members | grep -qF "$upstream_attempt $upstream " || fail "the successor is no longer listed at $upstream"
		[ "$(date +%s)" -lt "$deadline" ] || fail "still waiting until $text"
		sleep 0.1
	done
}

# fence turns this primary into a standby of its successor. The files come before the shutdown, so that no later start
# accepts writes.
fence() {
	others=$(other_members)
	# shellcheck disable=SC2046 # an attempt and an address for each member
	set -- $(echo "$others" | awk '$3 != "leaving" { print $1, $2 }')
	[ $# = 2 ] || fail "these scripts are for a count of 1, and need exactly one successor, but there are $(($# / 2))"
	sql "$SWACTOR_HOST" checkpoint # leaves little for the shutdown to write
	keeps_up "$2" "$SWACTOR_HOST" || fail "the successor at $2 does not keep up, so this server goes on taking writes"
	touch "$state/handing-over"
	write_upstream "$1" "$2"
	touch "$data/standby.signal"
	sync "$data/standby.signal" "$data"
	restart_server
}

# A standby asks its upstream for log only after it has replayed all of its own, which matters after a crash.
has_replayed_own_log() { is_true "$SWACTOR_HOST" 'select pg_is_in_recovery() and pg_last_wal_receive_lsn() is not null'; }

# A promotion begins a new timeline. PostgreSQL follows onto it only if it has no log beyond the point of the promotion,
# so this proves that the new primary lacks no write, even if somebody else has promoted it.
follows_new_primary() {
	timeline=$(sql "$upstream" 'select left(pg_walfile_name(pg_current_wal_lsn()), 8)') &&
		is_true "$SWACTOR_HOST" "select received_tli = x'$timeline'::int from pg_stat_wal_receiver where status = 'streaming'"
}

lock_role
[ -d "$data" ] || exit 0 # without a database, there is nothing to hand over
if is_primary "$SWACTOR_HOST"; then fence; fi
[ -e "$data/standby.signal" ] || fail "the server does not answer"
read_upstream

if [ ! -e "$state/handing-over" ]; then
	# This is a successor that is no longer wanted, or the hand-over has finished before.
	is_primary "$upstream" || fail "the server at $upstream takes no writes, so this copy may still be needed"
	exit 0
fi

await "this server has restarted as a standby" has_replayed_own_log
if is_standby "$upstream"; then
	end=$(sql "$SWACTOR_HOST" 'select pg_last_wal_replay_lsn()')
	await "the successor at $upstream has every write" is_true "$upstream" "select pg_last_wal_replay_lsn() >= '$end'"
	promote "$upstream"
fi
await "the successor at $upstream is a primary that has every write of this server" follows_new_primary
rm "$state/handing-over"
