#!/bin/sh
# Makes the disk $1 with ext4 from the Debian in $GUEST_TREE. The input is its user data. It needs root and
# mounts of its own.
set -eu
work=$(dirname "$1")
mount -t tmpfs tmpfs /mnt
mkdir /mnt/upper /mnt/work "$work/root"
mount -t overlay -o "lowerdir=$GUEST_TREE,upperdir=/mnt/upper,workdir=/mnt/work" overlay "$work/root"
cd "$work/root"
mkdir -p var/lib/cloud/seed/nocloud
cat >var/lib/cloud/seed/nocloud/user-data
echo 'instance-id: kernel' >var/lib/cloud/seed/nocloud/meta-data
# Whatever is not synced stays in memory, however long a step takes.
echo 'vm.dirty_writeback_centisecs = 0' >etc/sysctl.d/99-qemu.conf

# An emulated CPU is slow, so cloud-init only runs scripts, and the machine starts neither udev nor a login.
cat >etc/cloud/cloud.cfg.d/99-qemu.cfg <<END
network: {config: disabled}
cloud_init_modules: []
cloud_final_modules: [scripts-per-boot, scripts-user]
END
for unit in cloud-config.service ssh.service getty.target ldconfig.service e2scrub_reap.service timers.target \
	systemd-logind.service systemd-udevd.service systemd-udev-trigger.service systemd-networkd.service systemd-networkd-wait-online.service; do
	ln -sf /dev/null etc/systemd/system/$unit
done
cat >etc/systemd/system/address.service <<END
[Service]
Type=oneshot
ExecStart=modprobe -a virtio_pci virtio_net virtio_rng
ExecStart=ip address add 10.0.2.15/24 dev eth0
ExecStart=ip link set eth0 up
ExecStart=ip route add default via 10.0.2.2
END
ln -s ../address.service etc/systemd/system/multi-user.target.wants/
rm -r boot var/log/journal
mke2fs -q -t ext4 -d . "$1" 1024M
