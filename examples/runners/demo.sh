#!/usr/bin/env bash
# Runs three jobs through a kill -9 of the service and a rollout, and checks that each ran
# once. Its arguments go to the service: ./demo.sh -postgres URL.
set -euo pipefail
dir=$(mktemp -d) pid= address=127.0.0.1:0 flags=(-config demo.json "$@")
unset RUNNERS_TOKEN
finish() {
	[ $? = 0 ] || tail -n 30 "$dir"/log >&2
	kill $(jobs -p) 2>/dev/null || true
	wait
	rm -rf "$dir" # this also ends any machine
}
trap finish EXIT
"${GO:-go}" build -C "$(dirname "$0")" -o "$dir/runners" .
cd "$dir"
echo '{"run": "demo-'$$'", "groups": {"batch": {"image": "v1", "max": 5, "jobsPerRunner": 1, "pool": {"maxJobSeconds": 600}}}}' >demo.json

await() {
	for _ in $(seq 600); do "$@" && return; sleep 0.2; done
	echo "gave up waiting for: $*" >&2
	return 1
}
start() {
	: >log
	./runners "${flags[@]}" -listen $address 2>>log &
	pid=$!
	await grep -q msg=serving log
	address=$(sed -n 's|.*page=http://\(.*\)/fleet/|\1|p' log)
}
call() { curl -fs --noproxy '*' -K curlrc -m 120 --retry 90 --retry-delay 1 --retry-all-errors --retry-max-time 120 -X "$1" "http://$address/groups/batch$2" -d "$3"; }

start
echo "oauth2-bearer = $(cat runners.db.token)" >curlrc
echo "Sending three jobs to $address."
clients=()
for job in a b c; do
	call PUT /jobs/$job "echo started >>'$dir/$job.starts'; until [ -e '$dir/go' ]; do sleep 0.2; done; echo $job is done" >$job.result &
	clients+=($!)
done
for job in a b c; do await test -e $job.starts; done
echo "All three run. Killing the service with kill -9, and starting it again."
{ kill -9 $pid && wait $pid; } 2>/dev/null || true
start
echo "Rolling out image v2 while they run."
call PATCH "" '{"image": "v2"}'
for slot in 0 1 2; do await grep -q "Deleting node=batch-$slot .*outdated" log; done
echo "A new job gets the new image:"
call PUT /jobs/d "echo d is done" | grep '"image":"v2","exit":0'
echo "The first three finish where they began:"
touch go
wait "${clients[@]}"
for job in a b c; do
	grep '"image":"v1","exit":0' $job.result
	[ "$(cat $job.starts)" = started ]
done
kill $pid && wait $pid
./runners "${flags[@]}" -listen $address -teardown 2>log
[ "$(ls runners.db.machines*)" = secret ]
echo "Each job ran once, and no machine is left."
