# shellcheck shell=sh disable=SC2034 # the other scripts use the variables
# This file has what the four commands share. Their contract is in docs/switchover.md of github.com/swactor/provisioning.
#
# The role of a machine is on its disk, so that it survives a restart and a power cut:
#
#   data/                 The database. It gets this name only once it is complete.
#   data/standby.signal   While it exists, the server starts read-only. PostgreSQL removes it at a promotion, before it
#                         accepts the first write.
#   upstream              The attempt and the address of the member that this one copies, follows or hands over to.
#   handing-over          This member was the primary, and has yet to see that its upstream has taken over with all writes.
set -eu

state=$PHONEHOME # to use another disk, name a directory on it that this user owns
data=$state/data

# Debian keeps the server's programs out of the PATH.
if ! command -v postgres >/dev/null; then
	for directory in /usr/lib/postgresql/*/bin; do PATH=$directory:$PATH; done
fi

fail() {
	echo "$*" >&2
	exit 1
}

# conninfo ADDRESS prints the settings of a connection. The password comes from $PGPASSWORD. Without the timeouts, a
# connection to a machine that has lost its power would hang for hours.
conninfo() {
	echo "host=$1 user=postgres connect_timeout=5 keepalives_idle=10 keepalives_interval=5 tcp_user_timeout=30000"
}

# sql ADDRESS QUERY
sql() { psql -XAtqw -d "$(conninfo "$1")" -c "$2"; }

# is_true ADDRESS QUERY fails if the server does not answer. So a failure never proves the opposite: a server for which
# is_primary fails may still be a primary.
is_true() { [ "$(sql "$1" "$2")" = t ]; }
is_primary() { is_true "$1" 'select not pg_is_in_recovery()'; }
is_standby() { is_true "$1" 'select pg_is_in_recovery()'; }

# keeps_up STANDBY PRIMARY succeeds if the first address streams, and is less than 16 MB behind the second. The first
# query fails unless the second address is a running primary.
keeps_up() {
	position=$(sql "$2" 'select pg_current_wal_lsn()') &&
		is_true "$1" "select '$position' - pg_last_wal_replay_lsn() < 16e6 from pg_stat_wal_receiver where status = 'streaming'"
}

# other_members prints the attempt, the address and the state of each other machine of this group. It fails unless the
# list has this machine, so that a missing or empty list is never taken to mean that the others are gone.
other_members() {
	awk -v group="${SWACTOR_NODE%-*}" -v slot="$SWACTOR_INDEX" '
		$1 == group && $2 == slot { listed = 1 }
		$1 == group && $2 != slot { print $3, $4, $5 }
		END { exit !listed }' "$PHONEHOME/members"
}

# write_upstream ATTEMPT ADDRESS replaces the file so that a power cut leaves the old text or the new one.
write_upstream() {
	echo "$1 $2" >"$state/upstream.new"
	sync "$state/upstream.new"
	mv "$state/upstream.new" "$state/upstream"
	sync "$state"
}

# read_upstream sets $upstream_attempt and $upstream.
read_upstream() { read -r upstream_attempt upstream <"$state/upstream"; }

# lock_role waits until no other script is changing the role, because leave.sh and change.sh may run at the same time.
# The lock ends with the script.
lock_role() {
	exec 9>"$state/role.lock"
	flock 9
}

# restart_server ends all connections and shuts the server down cleanly. start.sh then starts it again.
restart_server() { pg_ctl stop -D "$data" --mode fast --silent --no-wait; }

# promote ADDRESS returns once that server accepts writes. It first replays all the log that it has received.
promote() { is_true "$1" 'select pg_promote()' || fail "the server at $1 has not been promoted yet"; }
