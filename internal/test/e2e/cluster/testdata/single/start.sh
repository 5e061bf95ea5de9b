#!/bin/sh
# Starts PostgreSQL. The first machine creates the database, and a later one restores it.
set -e
data=$PHONEHOME/data backup=/var/tmp/db-backup.tar
# The data gets its name only once it is whole, because the power may fail meanwhile.
if [ ! -d "$data" ]; then
	rm -rf "$data.new"
	mkdir -m 700 "$data.new"
	if [ "$SWACTOR_FOUNDING" = 1 ]; then
		initdb --no-sync -U postgres --auth trust "$data.new"
		echo 'host all,replication all samenet trust' >>"$data.new/pg_hba.conf"
	else # a later machine restores the backup, and never creates an empty database
		until [ -s "$backup" ]; do sleep 5; done
		tar -xf "$backup" -C "$data.new"
	fi
	sync -f "$data.new"
	mv "$data.new" "$data"
	sync "$PHONEHOME"
fi
exec postgres -D "$data" -h "$SWACTOR_HOST" -k ""
