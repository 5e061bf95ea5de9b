#!/bin/sh
# Inserts a row each second, and prints it once the database has acknowledged it. After a switchover, this script is
# restarted with the new address.
export PGHOST="$SWACTOR_HOSTS_DB" PGUSER=app PGDATABASE=app PGCONNECT_TIMEOUT=5
until psql -Xq -c 'create table if not exists seen (at timestamptz)'; do sleep 1; done
while :; do
	if at=$(psql -XAtq -c 'insert into seen values (now()) returning at'); then echo "wrote $at"; fi
	sleep 1
done
