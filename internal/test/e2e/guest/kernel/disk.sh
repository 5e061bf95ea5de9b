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
printf 'network: {config: disabled}\nresize_rootfs: false\ngrowpart: {mode: "off"}\nssh_genkeytypes: [ed25519]\n' >etc/cloud/cloud.cfg.d/99-qemu.cfg
printf '[Match]\nName=e*\n[Network]\nDHCP=ipv4\nLinkLocalAddressing=no\n' >etc/systemd/network/10-qemu.network
rm -r boot var/log/journal
mke2fs -q -t ext4 -d . "$1" 1024M
