# Boots the machine $1 with the address $2, and again after each reboot or start. The input is
# its user data, or its startup script if $3 says so. If there is a $4, it is the URL from which
# apt gets its packages. This script has its own mounts and cgroup.
set -eu
mount -t tmpfs tmpfs /run
mkdir /run/disk /run/root
size=64m
[ -z "$4" ] || size=512m
mount -t tmpfs -o size=$size tmpfs /run/disk
mkdir /run/disk/upper /run/disk/work
mount -t overlay -o "lowerdir=$GUEST_TREE,upperdir=/run/disk/upper,workdir=/run/disk/work" overlay /run/root
cd /run/root
[ -z "$4" ] || echo "deb [trusted=yes] $4 ./" >etc/apt/sources.list
if [ "$3" = startup-script ]; then
	rm -r usr/bin/cloud-init* etc/cloud lib/systemd/system/cloud-* lib/systemd/system-generators/cloud-init-generator
	install -m 700 /dev/stdin etc/startup-script
	# Type and KillMode are those of google-startup-scripts.service in GoogleCloudPlatform/guest-agent.
	# The pipe makes the unit wait for each process that keeps the script's output open.
	printf '[Service]\nType=oneshot\nKillMode=process\nStandardOutput=journal+console\nExecStart=/bin/bash -o pipefail -c "/etc/startup-script 2>&1 | cat"\n' \
		>etc/systemd/system/startup-script.service
	ln -s ../startup-script.service etc/systemd/system/multi-user.target.wants/
else
	mkdir -p var/lib/cloud/seed/nocloud
	cat >var/lib/cloud/seed/nocloud/user-data
	echo "instance-id: $1" >var/lib/cloud/seed/nocloud/meta-data
	printf 'network: {config: disabled}\nresize_rootfs: false\ngrowpart: {mode: "off"}\nssh_genkeytypes: [ed25519]\n' >etc/cloud/cloud.cfg.d/99-container.cfg
fi
printf '[Match]\nName=host0\n[Network]\nAddress=%s/24\nLinkLocalAddressing=no\n' "$2" >etc/systemd/network/10-host0.network
rm -rf var/log/journal # the journal stays in memory
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup

shut_down=0 rebooted=133 status=133 boot=0
while [ "$status" = "$rebooted" ] || [ "$status" = "$shut_down" ]; do
	if [ "$status" = "$shut_down" ]; then
		mkdir /sys/fs/cgroup/off # the test sees this directory too, and removes it for a start
		while [ -d /sys/fs/cgroup/off ]; do sleep 0.1; done
	fi
	status=0 boot=$((boot + 1))
	mkdir /sys/fs/cgroup/$boot
	echo $$ >/sys/fs/cgroup/$boot/cgroup.procs
	systemd-nspawn --quiet --boot --directory=/run/root --machine="$1" --register=no --keep-unit \
		--network-bridge=guests --resolv-conf=off --link-journal=no --console=read-only || status=$?
	! rmdir /sys/fs/cgroup/cut 2>/dev/null || status=$shut_down # the test has cut the power
done
