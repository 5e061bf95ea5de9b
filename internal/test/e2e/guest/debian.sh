#!/bin/sh
# Prints the directory of a Debian 12 with cloud-init, systemd and OpenSSH. The first call
# builds it in the user's cache, and so does the first call after this file has changed.
# It needs root and mmdebstrap. The argument trixie gives Debian 13.
set -eu
suite=${1:-bookworm}
cache=${XDG_CACHE_HOME:-$HOME/.cache}/swactor-provisioning
tree=$cache/debian-$suite-$(sha256sum <"$0" | cut -c 1-12)
mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [ ! -d "$tree" ]; then
	rm -rf --one-file-system "$tree.new"
	unshare --mount mmdebstrap --quiet --mode=root --variant=apt --dpkgopt=force-unsafe-io \
		--dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
		--include=systemd-sysv,udev,dbus,libpam-systemd,cloud-init,openssh-server,sudo,iproute2,netplan.io,procps,curl \
		--include=linux-image-cloud-amd64,grub-pc-bin,e2fsprogs,zstd \
		"$suite" "$tree.new"
	cd "$tree.new"
	echo 'datasource_list: [ NoCloud ]' >etc/cloud/cloud.cfg.d/99-nocloud.cfg # asks no metadata address
	sed -i '/- locale/d' etc/cloud/cloud.cfg
	rm -f etc/ssh/ssh_host_* var/lib/dbus/machine-id
	: >etc/machine-id
	: >etc/resolv.conf
	echo guest >etc/hostname
	echo '127.0.0.1 localhost guest' >etc/hosts
	chroot . systemctl --quiet enable systemd-networkd
	chroot . systemctl --quiet mask apt-daily.timer apt-daily-upgrade.timer
	mv "$tree.new" "$tree"
fi >&2
echo "$tree"
