#!/bin/sh
# This is a linearizable read, so it succeeds only on a member that has caught up.
exec etcdctl --endpoints "$SWACTOR_HOST:2379" get health
