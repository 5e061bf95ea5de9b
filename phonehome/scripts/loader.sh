# shellcheck shell=sh disable=SC2154
# The loader is the part of the script that travels in the user data. It fetches the rest from the
# service, because vast.ai takes only 4,048 characters. It is sent without comments and indentation,
# and must not grow: see TestTheLoaderLeavesAllRoomToTheGroup.
#
# Config.Script puts these before it. Later releases must work with them, and with the functions
# below, because a machine may fetch the rest after an upgrade of the service.
#
#   PHONEHOME_URL, credential, ca   how to reach the service
#   interval, step                  the seconds between two reports, and a tenth of that
#   command                         the agent's command, for sh -c
#   set_proxy, set_env              export the proxy variables of Env, and the others
#   start PROGRAM...                becomes the program, with Args as further arguments

# The token in the name lets a machine boot from the snapshot of another one.
if [ -z "$PHONEHOME" ]; then
	PHONEHOME=/var/lib/phonehome-${credential%.*}
	ln -sfn "$PHONEHOME" /run/phonehome
fi
export PHONEHOME PHONEHOME_URL
mkdir -m 700 "$PHONEHOME" && cd "$PHONEHOME" || exit
# From here on, this is the first run of the script on this machine.
header="Authorization: Bearer $credential"
(umask 077 && echo "$header" >header && : >log)
printf %s "$ca" >ca

# post sends a request to the service, and sets $answer. The credential stays off the command line.
# Each failure switches between the proxy of Env and the direct way, because a proxy that was meant
# for the agent may not reach the service.
post() {
	answer=$(
		[ "$direct" ] || set_proxy
		echo "$header" | curl -fgsS -m 10 ${ca:+--cacert ca} -H @- "$@" "$PHONEHOME_URL"
	) && return
	[ "$direct" ] && direct= || direct=1
	false
}

# detach runs a function in the background. It cannot use &, after which the agent and its jobs
# would ignore SIGINT and SIGQUIT for good. So the function runs in the foreground of a subshell,
# and kills that subshell. SIGHUP is caught, not ignored, for the same reason.
detach() {
	(
		parent=$(exec sh -c 'echo $PPID')
		(trap : HUP; kill -9 "$parent"; "$1") 2>&1 </dev/null
		# Without a further command, a shell may run both subshells in one process.
		:
	)
	:
} 2>/dev/null

# load asks until the owner of the run answers. The first and the last line show that this is the
# script, and all of it. It does not return.
load() {
	while :; do
		post -d script=1
		case $answer in '#!/bin/sh'*'# end') eval "$answer" ;; esac
		sleep "$interval"
	done
}

# Nobody can log in to read the log, but cloud-init copies this to the console.
post -d script=1 -o /dev/null -w '%{http_code}'
echo "phonehome: $PHONEHOME_URL: HTTP $answer" >&2
exec >>log 2>&1
detach load
