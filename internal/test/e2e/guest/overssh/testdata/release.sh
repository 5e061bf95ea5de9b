#!/bin/sh
# Prints the path of start.go, built against the oldest release. The build is cached.
set -eu
release=537c920
program=${XDG_CACHE_HOME:-$HOME/.cache}/swactor-provisioning/start-$release-$(sha256sum <testdata/start.go | cut -c 1-12)
if [ ! -x "$program" ]; then
	work=$(mktemp -d)
	trap 'rm -r "$work"' EXIT
	git -C ../../../../.. archive $release | tar -x -C "$work"
	install -D testdata/start.go "$work/contrib/sshboot/start/start.go"
	go -C "$work/contrib/sshboot" build -o "$program" ./start
fi
echo "$program"
