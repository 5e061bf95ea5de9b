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

# A physical copy lacks some things, and a hand-over would lose them.
refuse_losses() {
	if ! may_lose slots; then
		slots=$(sql "$SWACTOR_HOST" "select string_agg(slot_name, ', ') from pg_replication_slots")
		[ -z "$slots" ] || fail "a hand-over would lose the replication slots $slots; drop them, or add env: {MAY_LOSE: slots}"
	fi
	if ! may_lose unlogged; then
		unlogged=$(in_databases "$SWACTOR_HOST" datallowconn unlogged.sql)
		[ -z "$unlogged" ] || fail "a hand-over would reset $unlogged; use SET LOGGED or TRUNCATE, or add env: {MAY_LOSE: unlogged}"
	fi
	files=$(unreplicated_files)
	[ -z "$files" ] || fail "a hand-over would lose the unlogged rows or the replication slots in $files"
}

# refuse_misfit ADDRESS STEP fails unless the successor can read every database as this server does, if need be after a
# rebuild of its indexes. Such a rebuild has to connect to all of them.
refuse_misfit() {
	databases=datallowconn
	[ "$2" != rebuild ] || databases="datname <> 'template0'"
	needs=$(in_databases "$SWACTOR_HOST" "$databases" needs.sql)
	checked=$(in_databases "$1" "$databases" fit.sql) || fail "the successor at $1 cannot take over, so this server goes on taking writes"
	[ "$checked" = "$needs" ] || fail "the successor at $1 has yet to replay a change of the schema"
}

# fence turns this primary into a standby of its successor. The files come before the shutdown, so that no later start
# accepts writes.
fence() {
	others=$(other_members)
	# shellcheck disable=SC2046 # an attempt and an address for each member
	set -- $(echo "$others" | awk '$3 != "leaving" { print $1, $2 }')
	[ $# = 2 ] || fail "these scripts are for a count of 1, and need exactly one successor, but there are $(($# / 2))"
	step=$(pending_step "$2")
	refuse_misfit "$2" "$step"
	refuse_losses
	sql "$SWACTOR_HOST" checkpoint # leaves little for the shutdown to write
	keeps_up "$2" "$SWACTOR_HOST" || fail "the successor at $2 does not keep up, so this server goes on taking writes"
	# This server will replay the successor's new indexes, so it has to rebuild them if it ever takes over again.
	[ "$step" != rebuild ] || write_file "$data/libraries" unknown
	write_file "$state/handing-over" "${MAY_LOSE:-}"
	write_upstream "$1" "$2"
	touch "$data/standby.signal"
	sync "$data/standby.signal" "$data"
	restart_server
}

# A standby asks its upstream for log only after it has replayed all of its own, which matters after a crash.
has_replayed_own_log() { is_true "$SWACTOR_HOST" 'select pg_is_in_recovery() and pg_last_wal_receive_lsn() is not null'; }

is_unfenced() { [ ! -e "$data/standby.signal" ]; }
has_restarted() { is_unfenced || has_replayed_own_log; }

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

await "this server has restarted as a standby" has_restarted
! is_unfenced || fail "start.sh has lifted the fence, because the hand-over would have lost something"
if is_standby "$upstream"; then
	end=$(sql "$SWACTOR_HOST" 'select pg_last_wal_replay_lsn()')
	await "the successor at $upstream has every write" is_true "$upstream" "select pg_last_wal_replay_lsn() >= '$end'"
	sql "$upstream" 'select pg_promote(wait => false)' >/dev/null
fi
await "the successor at $upstream is a primary that has every write of this server" follows_new_primary
await "the successor at $upstream has rebuilt its indexes and restarted, as its log shows" is_settled "$upstream"
rm "$state/handing-over"
