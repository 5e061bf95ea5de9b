#!/bin/sh
# Prints a value for GUEST_TREE that lays the habits of real images over the Debian in $GUEST_TREE:
#
#   - sshguard bans an address whose logins fail.
#   - whiptail lets a package open a dialog.
#   - coreutils are new enough to quote the names that they print.
#   - An upgrade holds the lock of dpkg after the boot, until the test stops the unit first-upgrade.
#
# The first call builds that layer in the user's cache. It needs what mirror.sh needs, and micromamba for coreutils.
set -eu
packages=$("$(dirname "$0")/mirror.sh" sshguard nftables whiptail)
layer=$GUEST_TREE-untidy-$(sha256sum <"$0" | cut -c 1-12)
exec 9>"$(dirname "$GUEST_TREE")/lock"
flock 9
if [ ! -d "$layer" ]; then
	rm -rf "$layer.new"
	mkdir "$layer.new"
	cd "$layer.new"
	units=etc/systemd/system
	mkdir -p usr/bin usr/sbin usr/lib "$units/multi-user.target.wants"
	ln -s usr/bin usr/sbin usr/lib .
	for package in "$packages"/*.deb; do dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink; done

	micromamba create -q -y -p "$PWD/conda" -c conda-forge 'coreutils>=9.11'
	cp conda/bin/* usr/bin
	rm -r conda

	cat >"$units/first-upgrade.service" <<-'END'
		[Service]
		ExecStart=python3 -c "import fcntl, signal; f = open('/var/lib/dpkg/lock-frontend', 'w'); fcntl.lockf(f, fcntl.LOCK_EX); signal.pause()"
	END
	ln -s ../first-upgrade.service /lib/systemd/system/sshguard.service "$units/multi-user.target.wants"
	mv "$layer.new" "$layer"
fi >&2
echo "$layer:$GUEST_TREE"
