#!/bin/sh
# Usage: isolated.sh COMMAND...
# Runs a command whose only network is a loopback of its own. Whatever it has started ends with it.
# shellcheck disable=SC2016 # The inner shell expands the variables.
exec unshare --map-root-user --net --pid --mount-proc --kill-child sh -c 'PATH=$PATH:/usr/sbin:/sbin ip link set lo up && "$@"; exit' sh "$@"
