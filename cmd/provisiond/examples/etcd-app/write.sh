#!/bin/sh
# Writes a key every five seconds.
endpoints=$(echo "$SWACTOR_HOSTS_ETCD" | sed -E 's|[^,]+|&:2379|g')
while :; do
	etcdctl --endpoints "$endpoints" put "seen/$SWACTOR_NODE" "$(date)"
	sleep 5
done
