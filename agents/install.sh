# shellcheck shell=sh disable=SC2154
# This part installs the files of a group and runs its setup. The shim fetches and evaluates it before the node gets
# ready, so an exit fails the boot. It is in no BootSpec, and a change replaces no machine. It may use report, $dir, $url, $ca,
# $direct and $pause of the shim. Its own variables have a prefix, because they would overwrite those of the environment.

shim_archive=$dir/.swactor-files.tgz shim_installed=$dir/.swactor-installed

# shim_fail REASON ends the shim with the status of the last command.
shim_fail() {
	shim_status=$?
	echo "shim: $1"
	exit "$shim_status"
}

# shim_download tries again after a cut, a stall of a minute, or while the service is away.
shim_download() {
	until shim_code=$(curl -fgsS --connect-timeout 10 -Y 1 -y 60 ${ca:+--cacert "$ca"} ${direct:+--noproxy '*'} -H "@$dir/header" \
		-d install=files -o "$shim_archive" -w '%{http_code}' "$url"); do
		[ $? != 23 ] || shim_fail "cannot write the files to the disk"
		[ "$shim_code" != 404 ] || shim_fail "the service does not have the files of this machine"
		sleep "$pause"
		report install=script # finds out whether to use the proxy
	done
}

shim_unpack() {
	shim_tries=0
	until shim_download; gzip -t "$shim_archive"; do # behind a proxy, a cut may look like the end
		[ $((shim_tries += 1)) -lt 3 ] || shim_fail "the files have arrived damaged, or gzip is missing"
	done
	tar -xzpomf "$shim_archive" || shim_fail "cannot unpack the files"
	rm -f "$shim_archive" .swactor-manifest
}

export SWACTOR_FILES="$dir/files"
mkdir -p "$SWACTOR_FILES"
cd "$SWACTOR_FILES" || exit
if [ ! -e "$shim_installed" ]; then # a machine of a reserve boots twice
	[ -z "$AGENTS_FILES" ] || shim_unpack
	(export DEBIAN_FRONTEND="${DEBIAN_FRONTEND-noninteractive}" && eval "exec $AGENTS_SETUP") </dev/null ||
		shim_fail "the setup has exited with status $?"
	touch "$shim_installed" || exit
fi
unset AGENTS_FILES AGENTS_SETUP
