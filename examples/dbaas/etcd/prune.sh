#!/bin/sh
# The survivors remove each member whose machine is gone. Otherwise it would still count for the majority, or block the next learner.
# They also promote a learner that is listed as up. The successor of a single member is not, until leave.sh has promoted it.
me=$SWACTOR_HOST
grep -qF " $me " "$PHONEHOME/members" || exit 0 # a list without this machine says nothing about the others
if ! list=$(etcdctl --endpoints "$me:2379" member list); then # a learner cannot list the members, and has nothing to do
	etcdctl --endpoints "$me:2379" endpoint status -w fields | grep -q '^"IsLearner" : true'
	exit
fi
echo "$list" | sed -E 's|,.*http://([^:]+):2380.*, ([a-z]+)$| \1 \2|' | while read -r id host isLearner; do
	if ! grep -qF " $host " "$PHONEHOME/members"; then
		etcdctl --endpoints "$me:2379" member remove "$id" || exit
	elif [ "$isLearner" = true ] && grep -qF " $host up" "$PHONEHOME/members"; then
		etcdctl --endpoints "$me:2379" member promote "$id" || exit
	fi
done
