#!/bin/sh
# The survivors remove each member whose machine is gone. Otherwise it would still count for the majority.
me=$SWACTOR_HOST
grep -qF " $me " "$PHONEHOME/members" || exit 0 # a list without this machine says nothing about the others
list=$(etcdctl --endpoints "$me:2379" member list) || exit
echo "$list" | sed -E 's|,.*http://([^:]+):2380.*| \1|' | while read -r id host; do
	grep -qF " $host " "$PHONEHOME/members" || etcdctl --endpoints "$me:2379" member remove "$id" || exit
done
