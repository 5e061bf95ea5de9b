# shellcheck shell=sh
# The shim runs on each machine, with the agent's command as its arguments. It makes the node
# ready, fetches the agent's variables, runs the agent, and reports on it. The package comment has
# the protocol. Boot removes comment lines and indentation, so no string may span lines.
#
# The node is ready before the agent has its secret. So a machine that may have a job is drained.

pause=1 # seconds until the next report; the service sets it
direct= # set while requests avoid the proxy

# join_over_ssh draws a credential, and joins under its hash. The service learns the hash through
# SSH, so it can recognize this machine without storing a secret.
join_over_ssh() {
	dir=${SWACTOR_JOIN_TOKEN_FILE%/*} url=${AGENTS_URL:?}
	[ -s "$dir/header" ] || (
		umask 077
		echo "Authorization: Bearer $SWACTOR_NODE.$(od -An -N32 -tx1 /dev/urandom | tr -d ' \n')" >"$dir/header"
	)
	hash=$(cut -d . -f 2 "$dir/header" | tr -d '\n' | sha256sum) || exit
	echo "joined shim-${hash%% *}"
}

# report FORM sets $order, and $answer with all lines. Like phonehome, it switches between the
# proxy and the direct way after each failure.
report() {
	order='' ca=
	[ ! -s "$dir/ca" ] || ca=$dir/ca
	if answer=$(curl -fgsS -m 150 ${ca:+--cacert "$ca"} ${direct:+--noproxy '*'} -H "@$dir/header" -d "$1" "$url"); then
		case $answer in *'# end')
			order=${answer%% *} pause=${answer#* }
			pause=${pause%%[!0-9.]*}
			;;
		esac
	elif [ -z "$direct" ]; then
		direct=yes
	else
		direct=
	fi
}

# probe prints the part of a report that says whether a job runs.
probe() {
	[ -n "$AGENTS_PROBE" ] || return 0
	(eval "$AGENTS_PROBE") >/dev/null </dev/null
	echo "&probe=$?"
}

# watch reports until it gets SIGTERM. Only sshboot needs the order stop: phonehome signals the
# agent itself.
watch() {
	trap 'kill $! 2>/dev/null; exit' TERM
	stopped=
	while :; do
		report "state=running$(probe)"
		if [ "$order$stopped" = stop ] && [ -s "$dir/agent.pid" ]; then
			stopped=yes
			kill "$(cat "$dir/agent.pid")"
		fi
		sleep "$pause" &
		wait $!
	done
}

if [ -n "$PHONEHOME" ]; then
	dir=$PHONEHOME url=${AGENTS_URL:-$PHONEHOME_URL/agents}
	touch "$dir/ready" || exit
else
	join_over_ssh
fi

until report state=waiting && [ "$order" = run ]; do sleep "$pause"; done

watch &
watcher=$!
# The agent runs in the foreground. After &, it and its jobs would ignore SIGINT for good. The
# variables reach it through the environment only.
(
	eval "#$answer" # its first line has the order
	# shellcheck disable=SC2016 # the inner shell expands its arguments
	exec sh -c 'echo $$ >"$0"; exec "$@"' "$dir/agent.pid" "$@"
)
status=$?
kill "$watcher"
wait "$watcher"

# The shim outlives the agent, so that the service can judge the exit before the backend sees it.
until report "state=exited&status=$status$(probe)" && [ "$order" = exit ]; do sleep "$pause"; done
exit "$status"
