#!/bin/bash
# Starts the control plane, with the keys that "kubernetes.sh prepare" has put into api.secret.
set -e
umask 077
echo "$ARCHIVE" | base64 -d | tar -xz
sed -i "s/ADDRESS/$SWACTOR_HOST/" admin.conf
openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -days 3650 -CA ca.crt -CAkey ca.key -subj /CN=api \
	-addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$SWACTOR_HOST"
kube-apiserver --etcd-servers "$(echo "$SWACTOR_HOSTS_ETCD" | sed -E 's|[^,]+|http://&:2379|g')" \
	--advertise-address "$SWACTOR_HOST" --service-cluster-ip-range 10.96.0.0/16 --shutdown-send-retry-after \
	--tls-cert-file api.crt --tls-private-key-file api.key --client-ca-file ca.crt --token-auth-file tokens.csv \
	--authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction --service-account-issuer https://kubernetes \
	--service-account-key-file accounts.key --service-account-signing-key-file accounts.key &
until curl -fsm 10 --cacert ca.crt "https://$SWACTOR_HOST:6443/readyz"; do kill -0 $!; sleep 1; done
# With these two roles, a new node can ask for its certificate, and gets it.
for role in system:node-bootstrapper system:certificates.k8s.io:certificatesigningrequests:nodeclient; do
	kubectl --kubeconfig admin.conf get clusterrolebinding $role ||
		kubectl --kubeconfig admin.conf create clusterrolebinding $role --clusterrole $role --group system:bootstrappers
done
kube-scheduler --kubeconfig admin.conf --leader-elect=false --secure-port 0 &
kube-controller-manager --kubeconfig admin.conf --leader-elect=false --secure-port 0 --root-ca-file ca.crt \
	--cluster-signing-cert-file ca.crt --cluster-signing-key-file ca.key --service-account-private-key-file accounts.key &
wait -n # if one of the three exits, all start again
