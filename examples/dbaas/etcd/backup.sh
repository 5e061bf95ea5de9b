#!/bin/sh
# Saves the database from one of its members. The service gets all that a task writes to $SWACTOR_OUTPUTS.
exec etcdctl --endpoints "${SWACTOR_HOSTS_ETCD%%,*}:2379" snapshot save "$SWACTOR_OUTPUTS/snapshot.db"
