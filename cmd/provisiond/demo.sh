#!/usr/bin/env bash
# Takes a fleet of local machines from "provisiond init" to its teardown.
set -euo pipefail
dir=$(mktemp -d)
finish() {
	[ $? = 0 ] || tail -n 30 "$dir/log" >&2
	# shellcheck disable=SC2046 # one word for each process
	kill $(jobs -p) 2>/dev/null || true
	wait
	rm -rf "$dir" # this also ends any machine
}
trap finish EXIT
"${GO:-go}" build -C "$(dirname "$0")" -o "$dir/provisiond" .
cd "$dir"
unset STATE_DIRECTORY NOTIFY_SOCKET # they would belong to a service that runs this script
PATH=$dir:$PATH

show() {
	printf '\n$ %s\n' "$*"
	"$@"
}
edit() { sed -i.old "$1" provisiond.yaml; }
await_ready() {
	for _ in $(seq 600); do
		[ "$(grep -c ' Ready node=' log)" -lt "$1" ] || return 0
		kill -0 "$service"
		sleep 0.2
	done
	echo "gave up waiting for $1 machines" >&2
	return 1
}
free_port() {
	local port=$1
	while (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do port=$((port + 1)); done
	echo "$port"
}

: >log
show provisiond init
port=$(free_port $((20000 + RANDOM % 10000))) # your own provisiond may have the usual ones
edit "s/:8443/:$port/; s/:8480/:$(free_port $((port + 1)))/"
printf '\n$ provisiond run &\n'
provisiond run 2>>log &
service=$!
await_ready 2
show provisiond status

printf '\nThe file gets a mistake, and the service keeps the old one.\n'
edit 's/^    count: 2/    cuont: 3/'
if show provisiond reload 2>&1; then exit 1; fi

printf '\nNow the file has "count: 3".\n'
edit 's/cuont/count/'
show provisiond reload
await_ready 3
show provisiond status

show provisiond teardown -yes
wait "$service"
[ -z "$(find provisiond.state/machines -mindepth 2)" ]
