#!/bin/bash
# Installs the programs of a rented machine, which has Debian 13.
set -euo pipefail

apt-get update
if [[ $SWACTOR_NODE =~ ^control-plane-[0-9]+$ ]]; then
	programs=(kubeadm kubectl kube-apiserver kube-controller-manager kube-scheduler)
	systemctl mask etcd.service # the package would start a member of its own
	apt-get install -y etcd-server etcd-client
else
	programs=(kubectl kubelet kube-proxy)
	apt-get install -y containerd containernetworking-plugins iptables conntrack
	config='version = 2
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
  options = {SystemdCgroup = true}'
	echo "$config" >/etc/containerd/config.toml
	systemctl restart containerd # which leaves the containers running
fi

for program in "${programs[@]}"; do
	file=/usr/local/bin/$program
	[ ! -x "$file" ] || continue
	url=https://dl.k8s.io/release/v$KUBERNETES_VERSION/bin/linux/$(dpkg --print-architecture)/$program
	curl -fsSL --retry 5 -o "$file.new" "$url"
	echo "$(curl -fsSL --retry 5 "$url.sha256")  $file.new" | sha256sum --check --quiet
	chmod 755 "$file.new"
	mv "$file.new" "$file"
done
