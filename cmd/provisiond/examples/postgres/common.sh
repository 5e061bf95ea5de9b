# shellcheck shell=sh disable=SC2034 # the other scripts use the variables
# This file has what the four commands share. Their contract is in docs/switchover.md of github.com/swactor/provisioning.
#
# The role of a machine is on its disk, so that it survives a restart and a power cut:
#
#   data/                 The database. It gets this name only once it is complete.
#   data/standby.signal   While it exists, the server starts read-only. PostgreSQL removes it at a promotion, before it
#                         accepts the first write.
#   data/architecture     The kind of processor that has written the data. Copies and backups include this file and the next.
#   data/libraries        The versions of the libraries that have sorted the text in the indexes.
#   upstream              The attempt and the address of the member that this one copies, follows or hands over to.
#   handing-over          This member was the primary, and has yet to see that its upstream has taken over with all writes.
#                         It has the MAY_LOSE of leave.sh, because a deploy does not restart start.sh during a hand-over.
set -eu

state=$PHONEHOME # to use another disk, name a directory on it that this user owns
data=$state/data

# Debian keeps the server's programs out of the PATH, in a directory for each major version. Somebody may have linked a few.
versions=
if program=$(command -v postgres); then
	PATH=$PATH:$(dirname "$(readlink -f "$program")")
else
	versions=/usr/lib/postgresql
fi

# choose_version DIRECTORY puts the programs for that database first in the PATH, or the newest if there is no database yet.
choose_version() {
	[ -n "$versions" ] || return 0
	for directory in "$versions"/*/bin; do PATH=$directory:$PATH; done
	[ ! -e "$1/PG_VERSION" ] || PATH=$versions/$(cat "$1/PG_VERSION")/bin:$PATH
}
choose_version "$data"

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

# in_databases ADDRESS CONDITION FILE runs a file of this directory in each database that meets the condition. The options
# override what the owner of a database may have set for it.
in_databases() {
	oids=$(sql "$1" "select oid from pg_database where $2 order by oid") || return
	for oid in $oids; do
		name=$(sql "$1" "select datname from pg_database where oid = $oid") || return
		PGDATABASE=$name PGOPTIONS='-c role=postgres -c statement_timeout=0 -c default_transaction_read_only=off' \
			psql -XAtqw -d "$(conninfo "$1")" -v ON_ERROR_STOP=1 -f "$SWACTOR_FILES/$3" || return
	done
}

# pending_step ADDRESS prints what start.sh has yet to do once that server is a primary: "rebuild", "restart" or nothing.
pending_step() { sql "$1" "select current_setting('scripts.pending_step', true)"; }
is_settled() { step=$(pending_step "$1") && [ -z "$step" ]; }

# may_lose WORD succeeds if the variable MAY_LOSE has that word, which is "unlogged" or "slots".
may_lose() { case ${MAY_LOSE:-} in *"$1"*) ;; *) return 1 ;; esac; }

# unreplicated_files prints the files whose contents no standby gets: those of replication slots, and of unlogged tables
# that are not empty. Only such a table has an empty file with the suffix _init. The server need not run.
unreplicated_files() {
	may_lose slots || find "$data/pg_replslot" -name state
	may_lose unlogged || find -L "$data/base" "$data/pg_tblspc" -name '*_init' -empty | while read -r file; do
		[ ! -s "${file%_init}" ] || echo "${file%_init}"
	done
}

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

# write_file FILE TEXT replaces a file so that a power cut leaves the old text or the new one.
write_file() { echo "$2" >"$1.new" && sync "$1.new" && mv "$1.new" "$1" && sync "${1%/*}"; }

# write_upstream ATTEMPT ADDRESS
write_upstream() { write_file "$state/upstream" "$1 $2"; }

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
