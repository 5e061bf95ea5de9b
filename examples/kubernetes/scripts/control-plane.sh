#!/bin/bash
# Runs a member of etcd, an API server, a controller manager and a scheduler. The machine has no kubelet, and is no Node.
# shellcheck source-path=SCRIPTDIR/..
. "$SWACTOR_FILES/scripts/common.sh"
me=$SWACTOR_HOST

# Each start makes new certificates from the four keys that the machines of the cluster share.
make_certificates() {
	rm -rf pki ./*.conf
	mkdir -p pki/etcd
	echo "$CA" | split_into pki/ca
	echo "$ETCD_CA" | split_into pki/etcd/ca
	echo "$FRONT_PROXY_CA" | split_into pki/front-proxy-ca
	echo "$SERVICE_ACCOUNT_KEY" >pki/sa.key
	unset CA ETCD_CA FRONT_PROXY_CA SERVICE_ACCOUNT_KEY
	# kubeadm refuses the loopback address of a local machine, so it gets one that is reserved for examples. Nothing connects to that.
	cat >kubeadm.yaml <<-END
		apiVersion: kubeadm.k8s.io/v1beta4
		kind: InitConfiguration
		localAPIEndpoint: {advertiseAddress: 192.0.2.1}
		nodeRegistration: {name: $name, criSocket: "unix:///run/containerd/containerd.sock"}
		---
		apiVersion: kubeadm.k8s.io/v1beta4
		kind: ClusterConfiguration
		kubernetesVersion: v$KUBERNETES_VERSION
		controlPlaneEndpoint: "$ENDPOINT"
		certificatesDir: "$PWD/pki"
		encryptionAlgorithm: ECDSA-P256
		networking: {serviceSubnet: 10.96.0.0/16}
		apiServer: {certSANs: [$me]}
		etcd: {local: {dataDir: "$PWD/etcd", serverCertSANs: [$me], peerCertSANs: [$me]}}
	END
	kubeadm init phase certs all --config kubeadm.yaml >/dev/null
	for user in super-admin controller-manager scheduler; do
		kubeadm init phase kubeconfig $user --config kubeadm.yaml --kubeconfig-dir "$PWD" >/dev/null
		sed -i "s|server: .*|server: https://$me:6443|" $user.conf # a component must not be newer than its API server
	done
}

split_into() { awk -v base="$1" '/BEGIN/ {file = base (/CERTIFICATE/ ? ".crt" : ".key")} NF {print >file}'; }

others() { control_planes | awk -v me="$me" '$2 != me && $3 != "starting" {print $2}' | paste -sd, -; }

# A later machine joins as a learner, which has no vote until it has caught up. After a reboot, etcd finds the others in its log.
start_etcd() {
	local state=new peers list
	peers=$(echo "$SWACTOR_HOSTS_CONTROL_PLANE" | sed -E 's|[^,]+|&=https://&:2380|g')
	if [ "$SWACTOR_FOUNDING" = 0 ] && [ ! -d etcd/member/wal ]; then
		until list=$(etcd_members "$(others)") && [[ $list == *" $me "* ]]; do
			etcd_at "$(others)" member add "$me" --peer-urls "https://$me:2380" --learner >/dev/null || sleep 2
		done
		state=existing
		peers=$(echo "$list" | awk '{print $2 "=https://" $2 ":2380"}' | paste -sd, -)
	fi
	# The strict check would refuse even a learner while a member is down. The service sees to it that a majority stays.
	etcd --name "$me" --data-dir etcd --initial-cluster "$peers" --initial-cluster-state $state --strict-reconfig-check=false \
		--heartbeat-interval 250 --election-timeout 5000 --snapshot-count 10000 --experimental-watch-progress-notify-interval 5s \
		--logger zap --log-level error \
		--listen-peer-urls "https://$me:2380" --initial-advertise-peer-urls "https://$me:2380" \
		--listen-client-urls "https://$me:2379" --advertise-client-urls "https://$me:2379" \
		--client-cert-auth --trusted-ca-file pki/etcd/ca.crt --cert-file pki/etcd/server.crt --key-file pki/etcd/server.key \
		--peer-client-cert-auth --peer-trusted-ca-file pki/etcd/ca.crt --peer-cert-file pki/etcd/peer.crt --peer-key-file pki/etcd/peer.key &
	etcd=$!
	until etcd_at "$me" --dial-timeout 1s --command-timeout 1s get health 2>/dev/null; do # which a learner refuses
		kill -0 "$etcd"
		if [ -n "$(others)" ] && id=$(etcd_members "$(others)" | awk -v me="$me" '$2 == me && $3 == "true" {print $1}') && [ -n "$id" ]; then
			etcd_at "$(others)" member promote "$id" || true # etcd refuses until this member has caught up
		fi
		sleep 2
	done
}

# At SIGTERM, the server fails /readyz and goes on serving for 8 seconds, in which the balancer notices.
start_api_server() {
	local reconciler=lease gates=
	[[ $me != 127.* ]] || reconciler=none # a Service cannot lead to a loopback address
	[[ $(etcd --version) != *"Version: 3.4."* ]] || gates=WatchList=false # with the etcd of Debian 12, some watches would fail
	kube-apiserver --bind-address "$me" --advertise-address "$me" --endpoint-reconciler-type $reconciler --feature-gates "$gates" \
		--shutdown-delay-duration 8s --shutdown-send-retry-after --profiling=false --allow-privileged \
		--tls-cert-file pki/apiserver.crt --tls-private-key-file pki/apiserver.key --client-ca-file pki/ca.crt \
		--authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction --enable-bootstrap-token-auth \
		--etcd-servers "https://$me:2379" --etcd-cafile pki/etcd/ca.crt \
		--etcd-certfile pki/apiserver-etcd-client.crt --etcd-keyfile pki/apiserver-etcd-client.key \
		--kubelet-preferred-address-types InternalIP \
		--kubelet-client-certificate pki/apiserver-kubelet-client.crt --kubelet-client-key pki/apiserver-kubelet-client.key \
		--service-cluster-ip-range 10.96.0.0/16 --service-account-issuer https://kubernetes.default.svc.cluster.local \
		--service-account-key-file pki/sa.key --service-account-signing-key-file pki/sa.key \
		--enable-aggregator-routing --requestheader-client-ca-file pki/front-proxy-ca.crt --requestheader-allowed-names front-proxy-client \
		--requestheader-username-headers X-Remote-User --requestheader-group-headers X-Remote-Group \
		--requestheader-extra-headers-prefix X-Remote-Extra- \
		--proxy-client-cert-file pki/front-proxy-client.crt --proxy-client-key-file pki/front-proxy-client.key &
	api_server=$!
	until curl -fsm 5 -o /dev/null --noproxy '*' --cacert pki/ca.crt "https://$me:6443/readyz"; do
		kill -0 "$api_server"
		sleep 3
	done
}

# This happens once in the life of a cluster, so the customer may change CoreDNS. The last binding marks it as done.
populate() {
	local kubectl=(kubectl --kubeconfig super-admin.conf --cache-dir cache)
	"${kubectl[@]}" get clusterrolebinding kaas:administrators &>/dev/null && return
	kubeadm init phase addon coredns --config kubeadm.yaml --kubeconfig super-admin.conf &&
		"${kubectl[@]}" apply --server-side --validate=false -f "$SWACTOR_FILES/scripts/bindings.yaml"
}

# keep_running COMMAND... is for the components that exit when they lose their leader's lease. That must not restart etcd.
keep_running() {
	trap 'kill $! 2>/dev/null; wait; exit' TERM
	while :; do
		"$@" &
		wait $! || sleep 1
	done
}

# etcd drops the writes that arrive in the moment in which it changes its leader. On its own, it would choose the oldest
# member, which is the next to go in an upgrade.
pass_leadership() {
	local heir id
	[ "$(etcd_at "$me" endpoint status | awk -F', ' '{print $5}')" = true ] || return 0
	heir=$(control_planes | awk -v me="$me" '$2 != me && $3 == "up" && !found++ {print $2}')
	id=$(etcd_members "$me" | awk -v heir="$heir" '$2 == heir {print $1}')
	[ -z "$id" ] || etcd_at "$me" move-leader "$id"
}

# The API server needs etcd until it has answered its last request.
stop() {
	set +e
	trap '' TERM
	for process in "${components[@]}" $api_server; do
		kill "$process" 2>/dev/null && wait "$process"
	done
	[ -z "$etcd" ] || { pass_leadership; kill "$etcd"; wait "$etcd"; }
}

etcd='' api_server='' components=()
trap stop EXIT
trap exit TERM
rm -f started
make_certificates
start_etcd
start_api_server
until populate; do sleep 2; done
keep_running kube-controller-manager --kubeconfig controller-manager.conf --bind-address "$me" --profiling=false \
	--authentication-kubeconfig controller-manager.conf --authorization-kubeconfig controller-manager.conf \
	--tls-cert-file pki/apiserver.crt --tls-private-key-file pki/apiserver.key \
	--controllers '*,tokencleaner' --use-service-account-credentials --service-account-private-key-file pki/sa.key \
	--root-ca-file pki/ca.crt --cluster-signing-cert-file pki/ca.crt --cluster-signing-key-file pki/ca.key \
	--flex-volume-plugin-dir "$PWD/volume-plugins" &
components+=($!)
keep_running kube-scheduler --kubeconfig scheduler.conf --bind-address "$me" --profiling=false \
	--authentication-kubeconfig scheduler.conf --authorization-kubeconfig scheduler.conf \
	--tls-cert-file pki/apiserver.crt --tls-private-key-file pki/apiserver.key &
components+=($!)
touch started
wait -n
