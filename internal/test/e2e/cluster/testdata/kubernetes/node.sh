#!/bin/sh
# This user data gives a machine what the image of a node has: containerd, a network plugin, and an image for the pods.
# The machine shares the kernel of this computer, so it also keeps the kubelet from changing anything there.
set -eu
[ "$(hostname)" = "machine-$MACHINE" ] # anywhere else, these mounts would hide the files of others
mount -t tmpfs none /var/log
awk '$3 ~ /^cgroup/ {print $2}' /proc/mounts | xargs -n 1 mount -o remount,bind,ro
mount --make-rshared /
# The kubelet insists on these values, so it is shown files that have them.
for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
	file=$(mktemp -p /run)
	echo "${pair#*=}" >"$file"
	[ ! -e "/proc/sys/${pair%=*}" ] || mount --bind "$file" "/proc/sys/${pair%=*}"
done

mkdir -p /run/bin /run/cni /run/kubelet.d /run/image/root/bin
cat >/run/kubelet.d/test.conf <<'END'
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
protectKernelDefaults: true
cgroupsPerQOS: false
enforceNodeAllocatable: []
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
makeIPTablesUtilChains: false
localStorageCapacityIsolation: false
evictionHard: {memory.available: 1Mi}
resolvConf: /dev/null
volumePluginDir: /run/volume-plugins
END
cat >/run/containerd.toml <<'END'
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "local.invalid/busybox:1"
restrict_oom_score_adj = true
disable_cgroup = true
disable_apparmor = true
containerd.snapshotter = "native"
cni.conf_dir = "/run/cni"
END
echo '{"cniVersion": "0.4.0", "name": "none", "plugins": [{"type": "loopback"}]}' >/run/cni/none.conflist
# In this mode, runc does without cgroups.
printf '#!/bin/sh\nexec %s --rootless=true "$@"\n' "$(command -v runc)" >/run/bin/runc
chmod +x /run/bin/runc
PATH=/run/bin:$PATH setsid containerd --config /run/containerd.toml </dev/null >/var/lib/containerd.log 2>&1 &
containerd=$!

# Without a command, the image does nothing until SIGTERM, as the sandbox of a pod has to.
cd /run/image
cp "$(command -v busybox)" root/bin
ln -s busybox root/bin/sh
ln -s busybox root/bin/sleep
tar -C root -cf layer.tar .
jq -n --arg architecture "$(dpkg --print-architecture)" --arg layer "sha256:$(sha256sum <layer.tar | cut -d ' ' -f 1)" '{$architecture, os: "linux",
	config: {Entrypoint: ["/bin/sh", "-c", "trap exit TERM; /bin/sleep 999999 & wait"]}, rootfs: {type: "layers", diff_ids: [$layer]}}' >config.json
echo '[{"Config": "config.json", "RepoTags": ["local.invalid/busybox:1"], "Layers": ["layer.tar"]}]' >manifest.json
tar -cf image.tar manifest.json config.json layer.tar
until ctr -n k8s.io images import --snapshotter native image.tar; do
	kill -0 $containerd
	sleep 1
done
