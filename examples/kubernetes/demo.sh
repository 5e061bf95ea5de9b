#!/usr/bin/env bash
# Runs the service on local machines, creates a cluster, moves pods off a worker, and deletes the cluster.
set -euo pipefail
cd "$(dirname "$0")"
state=$(mktemp -d /tmp/kaas.XXXXXX) # a socket needs a short path
KAAS_KEY=$(openssl rand -hex 32)
KAAS_PASSWORD=$(openssl rand -hex 32)
export KAAS_KEY KAAS_PASSWORD KUBECONFIG=$state/kubeconfig KUBECACHEDIR=$state/cache PATH=$PATH:/usr/sbin
host=127.0.0.$((2 + RANDOM % 250)) # its ports are probably free

# ask METHOD PATH [BODY]
ask() {
	echo "> $*" >&2
	curl -sS --fail-with-body --noproxy '*' --retry 10 --retry-connrefused -u ":$KAAS_PASSWORD" -X "$1" ${3:+-d "$3"} "http://$host:8080$2"
}
show() {
	echo "> $*"
	"$@"
}
clean_up() {
	[ -z "$(ls -A "$state/balancers" 2>/dev/null)" ] || ask DELETE '/clusters/acme?wait' || true
	kill "$service" && wait "$service"
	rm -r "$state"
}

"${GO:-go}" build -o "$state/kubernetes" .
set -m # keeps Ctrl-C from the service, which still has to delete the cluster
"$state/kubernetes" -state "$state" -listen "$host:8080" -home "$host:8443" 2>"$state/log" &
service=$!
set +m
trap clean_up EXIT
echo "The log is $state/log. This takes about three minutes."

ask PUT '/clusters/acme?wait' '{"version": "1.34.3", "pools": {"pool": 2}}'
ask GET /clusters/acme/kubeconfig >"$KUBECONFIG"
show kubectl create deployment web --image nginx --replicas 4
show kubectl create poddisruptionbudget web --selector app=web --max-unavailable 1
show kubectl rollout status deployment web
show kubectl get pods -o wide

ask PUT '/clusters/acme?wait' '{"version": "1.34.3", "pools": {"pool": 1}}'
show kubectl get pods -o wide
ask DELETE '/clusters/acme?wait'
