#!/bin/sh
# This is a linearizable read, so it succeeds only on a member that has caught up.
me=$SWACTOR_HOST
etcdctl --endpoints "$me:2379" get health && exit

# A learner refuses such reads. It is healthy if it has every write that a working member has just shown.
field() { sed -n "s/^\"$1\" : //p"; }
status() { etcdctl --endpoints "$me:2379" --command-timeout 2s endpoint status -w fields; }
[ "$(status | field IsLearner)" = true ] || exit
others=$(awk -v me="$me" '$1 == "etcd" && $4 != me {print $4 ":2379"}' "$PHONEHOME/members" | paste -sd, -)
[ -n "$others" ] || exit
latest=$(etcdctl --endpoints "$others" get health -w fields | field Revision)
[ -n "$latest" ] && [ "$(status | field Revision)" -ge "$latest" ]
