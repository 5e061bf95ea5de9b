#!/bin/sh
# This is the command. The first machine creates the database, and a successor copies it from the primary. A machine
# restores a backup only if no other member exists.
# shellcheck source-path=SCRIPTDIR source=common.sh
. "$SWACTOR_FILES/common.sh"

new=$data.new

# libraries prints the versions of the C library and of ICU, which decide the order and the case of letters.
libraries() {
	ldd --version 2>&1 | awk 'NR <= 2 && $NF ~ /^[0-9.]+$/ { print "libc", $NF }'
	ldd "$(command -v postgres)" | awk '/libicui18n/ { print $3 }' | xargs -r readlink -f | sed 's/.*\.so\./ICU /'
}

create_database() {
	# Text is sorted by its code points, so that the order in an index does not depend on a library, which a new image may
	# change. From version 17 on, PostgreSQL also knows the case of letters by itself.
	set -- --locale C --lc-ctype C.UTF-8
	major=$(postgres --version | awk '{ print int($3) }')
	[ "$major" -lt 17 ] || set -- "$@" --locale-provider builtin --builtin-locale C.UTF-8
	printf '%s\n' "$PGPASSWORD" |
		initdb -D "$new" -U postgres --pwfile /dev/stdin --auth scram-sha-256 -E UTF8 "$@" --data-checksums --no-sync
	libraries >"$new/libraries"
	quoted=$(printf %s "$APP_PASSWORD" | sed "s/'/''/g")
	postgres --single -D "$new" -c exit_on_error=on -c log_min_error_statement=panic postgres >/dev/null <<-SQL
		create role app login password '$quoted'
		create database app owner app
	SQL
}

# restore_backup unpacks the output of "pg_basebackup -Ft -X fetch". Change it to fetch yours from where you keep it. A backup
# that was cut off may still be a valid archive, so its files and its log are checked.
restore_backup() {
	backup=$state/backup.tar
	[ -s "$backup" ] || { echo "no other member exists, so this one waits until a complete backup is moved to $backup" && return 1; }
	tar -xf "$backup" -C "$new" && choose_version "$new" && pg_verifybackup --quiet "$new" && rm -f "$new/standby.signal" && return
	echo "$backup is damaged or incomplete, so this member waits for another" && return 1
}

# fill_new tries once to get the data, and sets $filled if it has.
fill_new() {
	others=$(other_members)
	if [ "$SWACTOR_FOUNDING" = 1 ]; then
		[ -z "$others" ] || fail "these scripts are for a count of 1, and each of several founders would become a primary"
		create_database
		filled=1
	elif [ -z "$others" ]; then
		rm -f "$state/upstream"
		if restore_backup; then filled=1; fi
	else
		while read -r attempt address _; do
			is_primary "$address" || continue
			write_upstream "$attempt" "$address"
			pg_basebackup -d "$(conninfo "$address")" -D "$new" --checkpoint fast --no-password --no-sync || break
			touch "$new/standby.signal"
			filled=1
			break
		done <<-LIST
			$others
		LIST
	fi
}

# refuse_architecture DIRECTORY fails for data from another kind of processor, on which some indexes give wrong results.
refuse_architecture() {
	[ -e "$1/architecture" ] || write_file "$1/architecture" "$(uname -m)"
	[ "$(cat "$1/architecture")" = "$(uname -m)" ] ||
		fail "the data was written on $(cat "$1/architecture"), and this machine is $(uname -m); use pg_dump to move it"
}

# control FIELD prints a field of $control_file.
control() { echo "$control_file" | sed -n "s/^$1: *//p"; }

# After a power cut, the number in postmaster.pid may belong to another process, and PostgreSQL would refuse to start.
remove_stale_pid_file() {
	[ -e "$data/postmaster.pid" ] || return 0
	owner=$(sed -n '1s/^-*//p' "$data/postmaster.pid")
	# shellcheck disable=SC3013 # dash, bash and busybox all have -ef
	[ "/proc/$owner/cwd" -ef "$data" ] || rm -f "$data/postmaster.pid"
}

# A client may have filled an unlogged table since leave.sh has looked, and a start as a standby would empty it. Until that
# start, the state is "shut down", and leave.sh has promoted nobody.
lift_harmful_fence() {
	[ -e "$data/standby.signal" ] && [ "$(control 'Database cluster state')" = 'shut down' ] || return 0
	[ -e "$state/handing-over" ] || return 0
	MAY_LOSE=$(cat "$state/handing-over")
	[ -n "$(unreplicated_files)" ] || return 0
	rm "$data/standby.signal"
	sync "$data"
}

# raised_limits prints options for the limits that are lower here than on the primary, which a standby does not accept.
raised_limits() {
	while read -r setting field; do
		needed=$(control "$field setting")
		configured=$(postgres -D "$data" -c config_file="$SWACTOR_FILES/postgresql.conf" -C "$setting")
		[ "$configured" -ge "$needed" ] || echo "--$setting=$needed"
	done <<-LIMITS
		max_connections max_connections
		max_worker_processes max_worker_processes
		max_wal_senders max_wal_senders
		max_prepared_transactions max_prepared_xacts
		max_locks_per_transaction max_locks_per_xact
	LIMITS
}

rebuild_indexes() {
	echo "the indexes were not built with the libraries of this machine, so only the user postgres can connect until they are rebuilt"
	write_file "$data/libraries" unknown && # in case that the earlier libraries return after half of the work
		in_databases "$SWACTOR_HOST" "datname <> 'template0'" rebuild.sql &&
		write_file "$data/libraries" "$(libraries)"
}

# take_pending_step waits for the promotion, whoever causes it, and then restarts the server with its usual settings.
take_pending_step() {
	while kill -0 "$server" 2>/dev/null; do
		if ! is_primary "$SWACTOR_HOST" 2>/dev/null; then
			sleep 0.5
		elif [ "$step" != rebuild ] || rebuild_indexes; then
			restart_server
			return
		else
			sleep 5
		fi
	done
}

[ "$(id -u)" != 0 ] || fail "PostgreSQL does not run as root; add env: {PHONEHOME_USER: postgres} to the group"

# No server runs on an incomplete copy, so such a copy cannot pass a check or be promoted.
while [ ! -d "$data" ]; do
	rm -rf "$new"
	mkdir -m 700 "$new"
	filled=
	fill_new
	if [ -n "$filled" ]; then
		refuse_architecture "$new"
		sync -f "$new"
		mv "$new" "$data"
		sync "$state"
	else
		sleep 5
	fi
done

choose_version "$data"
refuse_architecture "$data"

# After SIGTERM, PostgreSQL would wait for its clients to disconnect. SIGINT disconnects them.
server=
trap 'while kill -s INT "$server" 2>/dev/null; do sleep 0.2; done; exit 0' TERM

# The other scripts shut the server down to change its role or its upstream. This loop starts it again at once, whereas
# the service would wait for some seconds and count a failure. If the server crashes, the script exits.
while :; do
	remove_stale_pid_file
	control_file=$(LC_ALL=C pg_controldata "$data")
	lift_harmful_fence
	source='' limits='' step='' access=$SWACTOR_FILES/pg_hba.conf
	if [ -e "$data/standby.signal" ]; then
		read_upstream
		source=$(conninfo "$upstream")
		limits=$(raised_limits)
		[ -z "$limits" ] || step=restart
	fi
	if [ "$(cat "$data/libraries" 2>/dev/null)" != "$(libraries)" ]; then
		# An index that is in another order misses rows and lets duplicates in, so the clients have to stay out.
		step=rebuild access=$state/pg_hba_closed.conf
		awk '$3 == "all" { $3 = "postgres" } $3 == "postgres"' "$SWACTOR_FILES/pg_hba.conf" >"$access"
	fi
	# shellcheck disable=SC2086 # one word for each limit
	postgres -D "$data" -h "$SWACTOR_HOST" -c primary_conninfo="$source" -c scripts.pending_step="$step" $limits \
		-c config_file="$SWACTOR_FILES/postgresql.conf" -c hba_file="$access" &
	server=$!
	[ -z "$step" ] || take_pending_step &
	wait "$server"
	wait
done
