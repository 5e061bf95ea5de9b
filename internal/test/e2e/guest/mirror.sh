#!/bin/sh
# Prints the directory of a small apt repository with the given packages, and with all that they need beyond the
# Debian in $GUEST_TREE. A machine has no route out, so a test serves it this directory. The first call downloads
# the packages into the user's cache. It needs root and dpkg-dev.
set -eu
mirror=$GUEST_TREE-mirror-$(echo "$@" | cat - "$0" | sha256sum | cut -c 1-12)
exec 9>"$(dirname "$GUEST_TREE")/lock"
flock 9
if [ ! -d "$mirror" ]; then
	work=$mirror.new
	rm -rf "$work"
	mkdir -p "$work/lists/partial" "$work/archives/partial"
	apt_of_guest() {
		apt-get -qq -o "Dir::Etc::SourceList=$GUEST_TREE/etc/apt/sources.list" -o Dir::Etc::SourceParts=- -o APT::Sandbox::User=root \
			-o "Dir::State::Status=$GUEST_TREE/var/lib/dpkg/status" -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" "$@"
	}
	apt_of_guest update --error-on=any
	apt_of_guest install --download-only --no-install-recommends "$@"
	(cd "$work/archives" && dpkg-scanpackages . >Packages)
	mv "$work/archives" "$mirror"
	rm -r "$work"
fi >&2
echo "$mirror"
