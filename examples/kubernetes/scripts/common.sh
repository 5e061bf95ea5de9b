# shellcheck shell=bash
# Each script begins with this file.
set -euo pipefail
umask 077

# A computer with several versions has a link such as kubeadm-1.34.3 for each, which leads to the programs of that version.
if kubeadm=$(command -v "kubeadm-$KUBERNETES_VERSION"); then
	PATH=$(dirname "$(readlink -f "$kubeadm")"):$PATH
fi
mkdir -p "$PHONEHOME/kubernetes"
cd "$PHONEHOME/kubernetes"

# The service derives the same name from the key of the machine. Unlike a slot or an address, it is never used again.
export name=$SWACTOR_NODE-$SWACTOR_ATTEMPT

# control_planes prints the attempt, the address and the state of each control-plane machine, the newest first. The lines
# of the list are "group index attempt host state".
control_planes() {
	sort -k3,3nr "$PHONEHOME/members" | awk '$1 == "control-plane" {print $3, $4, $5}'
}

# etcd_at HOSTS COMMAND... runs etcdctl. The hosts are separated by commas.
etcd_at() {
	etcdctl --cacert pki/etcd/ca.crt --cert pki/etcd/healthcheck-client.crt --key pki/etcd/healthcheck-client.key \
		--endpoints "https://${1//,/:2379,https://}:2379" "${@:2}"
}

# etcd_members HOSTS prints the ID and the address of each member of etcd, and whether it is a learner.
etcd_members() {
	etcd_at "$1" member list | sed -E 's|,.*https://([^:]+):2380.*, ([a-z]+)$| \1 \2|'
}
