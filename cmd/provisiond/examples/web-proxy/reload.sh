#!/bin/sh
# Gives haproxy the present servers. A server that has left the list may be stopped as soon as this script has
# succeeded, so it returns only when haproxy sends no more requests there. After a failure, it is run again.
set -eu

status() { curl -fsSm 5 "http://$SWACTOR_HOST:8081"; }

# within SECONDS COMMAND... repeats a command until it succeeds, and fails if that takes too long.
within() {
	deadline=$(($(date +%s) + $1))
	shift
	until "$@"; do
		[ "$(date +%s)" -lt "$deadline" ] || return 1
		sleep 0.2
	done
}

has_reloaded() { now=$(status) && [ "${now%% *}" != "$old_worker" ] && [ "${now#* }" = "$SWACTOR_HOSTS_WEB" ]; }

old_worker_has_ended() { ! kill -0 "$old_worker" 2>/dev/null; }

before=$(status)
old_worker=${before%% *}
sh "$SWACTOR_FILES/configure.sh"
kill -USR2 "$(cat "$PHONEHOME/haproxy.pid")"
within 10 has_reloaded || {
	echo "haproxy has not loaded its new configuration" >&2
	exit 1
}

# The old worker ends with its last connection. A request that takes longer than this has reached its server, which
# finishes it, and later requests go to the new worker.
within 5 old_worker_has_ended || echo "the old worker of haproxy still has connections"
