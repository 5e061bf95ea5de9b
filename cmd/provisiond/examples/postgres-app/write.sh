#!/bin/sh
# Inserts a row every five seconds.
while :; do
	psql -h "$SWACTOR_HOSTS_DB" -U postgres -c "create table if not exists seen (at timestamptz); insert into seen values (now())"
	sleep 5
done
