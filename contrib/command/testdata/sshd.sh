#!/bin/bash
# Local machines in the directory $CLOUD. Each is an OpenSSH server on 127.0.0.1 with its own
# processes, /etc/ssh and /root, which runs its user data as a container would. Needs root.
set -euo pipefail
shopt -s nullglob
cd "$CLOUD"
boot='for dir in /run /etc/ssh /root; do mount -t tmpfs -o mode=755 none $dir || exit; done
	mkdir /run/sshd && sh user-data && exec /usr/sbin/sshd -D -e -f /dev/null -o "ListenAddress 127.0.0.1:$1" -o "PidFile none"'
case $1 in
create)
	mkdir -m 700 "$MACHINE_NAME"
	cd "$MACHINE_NAME"
	cat >user-data
	for _ in 1 2 3; do # another process may have the port
		port=$((20000 + RANDOM % 10000))
		: >log
		setsid unshare --pid --fork --kill-child --mount-proc sh -c "$boot" sh $port </dev/null >>log 2>&1 &
		until grep -q 'Server listening' log; do
			kill -0 $! 2>/dev/null || continue 2
			sleep 0.1
		done
		echo "$port $! $MACHINE_LABEL" >machine
		exec echo "$MACHINE_NAME"
	done
	cat log >&2
	exit 1 ;;
list)
	all=
	for file in */machine; do
		read -r port _ label <"$file" || continue
		all+="${all:+,}{\"id\":\"${file%/*}\",\"label\":\"$label\",\"address\":\"127.0.0.1\",\"port\":$port}"
	done
	echo "[$all]" ;;
destroy)
	read -r _ pid _ <"$MACHINE_ID/machine"
	kill -KILL "$pid"
	rm -r "$MACHINE_ID" ;;
esac
