#!/bin/sh
# Hands a database of one or two members over to the others, before this machine is destroyed. It is safe to repeat at any line.
#
# etcd itself acknowledges a write only once a majority has it, and refuses to promote a learner that has not caught up. So no write
# is lost, and there are never two leaders.
me=$SWACTOR_HOST
others=$(awk -v me="$me" '$1 == "etcd" && $4 != me {print $4 ":2379"}' "$PHONEHOME/members" | paste -sd, -)
[ -n "$others" ] || { echo "there is no other member to hand over to" >&2; exit 1; }
list=$(etcdctl --endpoints "$me:2379,$others" member list) || exit
id=$(echo "$list" | grep -F "//$me:2380" | cut -d, -f1)
[ -n "$id" ] || exit 0 # this member has been removed already

# A line of the list is "id, status, name, peer URL, client URL, whether it is a learner", and the name is the address.
heir=
for other in $(echo "$list" | awk -F', ' -v id="$id" '$1 != id && $2 == "started" {print $1 "," $3 "," $6}'); do
	host=${other#*,} && host=${host%,*}
	grep -qF " $host " "$PHONEHOME/members" || continue
	if [ "${other##*,}" = true ]; then
		etcdctl --endpoints "$me:2379,$others" member promote "${other%%,*}" || exit
	fi
	if etcdctl --endpoints "$host:2379" get health; then
		heir=${other%%,*} heirHost=$host
	fi
done
[ -n "$heir" ] || { echo "no other member is healthy" >&2; exit 1; }

# A leader that removes itself may stop before the heir has learned of that, and the heir would then wait for its vote for ever.
status=$(etcdctl --endpoints "$me:2379" endpoint status) || exit
if [ "$(echo "$status" | awk -F', ' '{print $5}')" = true ]; then
	etcdctl --endpoints "$me:2379" move-leader "$heir" || exit
fi
exec etcdctl --endpoints "$heirHost:2379" member remove "$id" # this member's etcd then exits
