#!/bin/sh
# This is the command. The first machine creates the database, and a successor copies it from the primary. A machine
# restores a backup only if no other member exists.
# shellcheck source-path=SCRIPTDIR source=common.sh
. "$SWACTOR_FILES/common.sh"

new=$data.new

create_database() {
	# With the locale C, the order in an index does not depend on the C library, which a new image may change.
	printf '%s\n' "$PGPASSWORD" |
		initdb -D "$new" -U postgres --pwfile /dev/stdin --auth scram-sha-256 -E UTF8 --locale C --data-checksums --no-sync
	quoted=$(printf %s "$APP_PASSWORD" | sed "s/'/''/g")
	postgres --single -D "$new" -c exit_on_error=on -c log_min_error_statement=panic postgres >/dev/null <<-SQL
		create role app login password '$quoted'
		create database app owner app
	SQL
}

# restore_backup unpacks the output of "pg_basebackup -Ft -X fetch". Change it to fetch yours from where you keep it.
restore_backup() {
	backup=$state/backup.tar
	[ -s "$backup" ] || { echo "no other member exists, so this one waits until a complete backup is moved to $backup" && return 1; }
	tar -xf "$backup" -C "$new" && rm -f "$new/standby.signal"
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

[ "$(id -u)" != 0 ] || fail "PostgreSQL does not run as root; add env: {PHONEHOME_USER: postgres} to the group"

# No server runs on an incomplete copy, so such a copy cannot pass a check or be promoted.
while [ ! -d "$data" ]; do
	rm -rf "$new"
	mkdir -m 700 "$new"
	filled=
	fill_new
	if [ -n "$filled" ]; then
		sync -f "$new"
		mv "$new" "$data"
		sync "$state"
	else
		sleep 5
	fi
done

# After SIGTERM, PostgreSQL would wait for its clients to disconnect. SIGINT disconnects them.
server=
trap 'while kill -s INT "$server" 2>/dev/null; do sleep 0.2; done; exit 0' TERM

# The other scripts shut the server down to change its role or its upstream. This loop starts it again at once, whereas
# the service would wait for some seconds and count a failure. If the server crashes, the script exits.
while :; do
	source=
	if [ -e "$data/standby.signal" ]; then
		read_upstream
		source=$(conninfo "$upstream")
	fi
	postgres -D "$data" -h "$SWACTOR_HOST" -c primary_conninfo="$source" \
		-c config_file="$SWACTOR_FILES/postgresql.conf" -c hba_file="$SWACTOR_FILES/pg_hba.conf" &
	server=$!
	wait "$server"
done
