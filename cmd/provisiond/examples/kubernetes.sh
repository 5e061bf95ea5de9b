#!/bin/sh
# "kubernetes.sh prepare" writes the secrets of a new cluster. "kubernetes.sh survey|drain|remove" connects provisiond
# to its control plane, and "kubernetes.sh kubectl ARGUMENT..." does that for you. Run it in the directory of the file.
# It needs kubectl, jq and openssl. Tested with Kubernetes 1.34.
set -eu

k() { kubectl --kubeconfig admin.conf --server "https://$SWACTOR_HOSTS_API:6443" --cache-dir kubectl-cache "$@"; }

# print_config TOKEN prints a kubeconfig, in which ADDRESS stands for the control plane.
print_config() {
	TOKEN=$1 jq -cn --rawfile ca ca.crt '{apiVersion: "v1", kind: "Config", "current-context": "c",
		contexts: [{name: "c", context: {cluster: "c", user: "c"}}], users: [{name: "c", user: {token: env.TOKEN}}],
		clusters: [{name: "c", cluster: {server: "https://ADDRESS:6443", "certificate-authority-data": $ca | @base64}}]}'
}

case ${1:-} in
prepare)
	if [ -e api.secret ]; then
		echo "api.secret exists already, and new secrets would lock you out of its cluster" >&2
		exit 1
	fi
	umask 077
	for name in ca accounts; do openssl ecparam -name prime256v1 -genkey -noout -out $name.key; done
	openssl req -x509 -key ca.key -subj /CN=kubernetes -days 3650 -out ca.crt
	admin=$(openssl rand -hex 16) node=$(openssl rand -hex 16)
	printf '%s\n' "$admin,admin,admin,system:masters" "$node,node,node,system:bootstrappers" >tokens.csv
	print_config "$admin" >admin.conf
	print_config "$node" >node.secret
	tar -cz ca.key ca.crt accounts.key tokens.csv admin.conf | openssl base64 -A >api.secret
	rm ca.key ca.crt accounts.key tokens.csv
	;;
kubectl)
	shift
	: "${SWACTOR_HOSTS_API:=$(provisiond hosts api | cut -d ' ' -f 1)}" "${SWACTOR_HOSTS_API:?no control plane is up}"
	k "$@"
	;;
survey) # A pod waits if the scheduler has found no node for it. The pods of a DaemonSet keep no node busy.
	all=$(k get nodes,pods --all-namespaces -o json)
	printf %s "$all" | jq -c '
		def meets(condition): any(.status.conditions[]?; condition);
		[.items[] | select(.kind == "Pod" and (.status.phase | IN("Succeeded", "Failed") | not))
			| select(all(.metadata.ownerReferences[]?; .kind != "DaemonSet"))] as $pods
		| {waiting: $pods | map(select(meets(.reason == "Unschedulable"))) | length,
			agents: [.items[] | select(.kind == "Node") | .metadata.name as $name | {key: $name, value: (
				if meets(.type == "Ready" and .status == "True") | not then "offline"
				elif any($pods[]; .spec.nodeName == $name) then "busy"
				else "idle" end)}] | from_entries}'
	;;
drain) # The pods of a Job may finish. All others are evicted, as far as their PodDisruptionBudgets allow.
	node=$(k get node "$AGENT_NAME" --ignore-not-found -o name)
	[ -n "$node" ] || exit 0
	# A dead node never confirms that a pod has ended, so neither step waits for ever for a pod that is deleted.
	if ! said=$(k drain "$node" --pod-selector '!job-name' --ignore-daemonsets --delete-emptydir-data --skip-wait-for-delete-timeout 300 --timeout 10s 2>&1); then
		printf '%s\n' "$said" | grep -i -m 1 error >&2 || printf '%s\n' "$said" >&2 # the first error has the reason
		exit 115
	fi
	pods=$(k get pods --all-namespaces -l job-name --field-selector "spec.nodeName=$AGENT_NAME,status.phase!=Succeeded,status.phase!=Failed" \
		-o go-template='{{range .items}}{{if not .metadata.deletionTimestamp}} {{.metadata.name}}{{end}}{{end}}')
	if [ -n "$pods" ]; then
		echo "these pods of Jobs still run:$pods" >&2
		exit 115
	fi
	;;
remove) k delete node "$AGENT_NAME" --ignore-not-found ;;
*)
	echo "usage: kubernetes.sh prepare|survey|drain|remove|kubectl" >&2
	exit 2
	;;
esac
