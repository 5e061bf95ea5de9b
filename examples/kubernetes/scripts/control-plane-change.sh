#!/bin/bash
# Removes each member of etcd whose machine is gone. Otherwise it would still count for the majority, or block the next learner.
# shellcheck source-path=SCRIPTDIR/..
. "$SWACTOR_FILES/scripts/common.sh"

# The members are read before the machines. In the other order, one that joins in between would seem to be gone.
members=$(etcd_members "$SWACTOR_HOST")
machines=$(control_planes)
[[ $machines == *" $SWACTOR_HOST "* ]] || exit 0 # a list without this machine says nothing about the others
while read -r id host _; do
	[[ $machines == *" $host "* ]] || etcd_at "$SWACTOR_HOST" member remove "$id"
done <<<"$members"
