#!/bin/sh
# Usage: first-pool.sh PROGRAM
# Follows the comment of examples/runners/first.
set -eux

export PASSWORD=choose-one
"$1" &
service=$!
answer=$(curl -fsS --retry 120 --retry-delay 1 --retry-connrefused -u ":$PASSWORD" -d 'uname -s' http://127.0.0.1:9090/jobs/one)
[ "$answer" = Linux ]
kill "$service"
wait "$service"
"$1" -teardown
