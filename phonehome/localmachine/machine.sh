#!/bin/sh
# With "run MARK", this is the first process of a local machine. It leads a session, starts in
# the directory of the machine, and has the lock on it as file descriptor 3. With "sweep MARK",
# it only kills the processes of that machine.
#
# MARK is a large random number. The script of the machine gets it as its limit on file locks,
# which Linux does not enforce. Unlike a variable or a session, a limit stays with a process that
# runs "env -i" or detaches.
mark=${2:?}

# marked prints the IDs of the processes that have the mark, except zombies.
marked() {
	grep -ls "^Max file locks  *$mark " /proc/[0-9]*/limits | sed 's/limits$/status/' |
		xargs grep -ls '^State:.[^ZX]' /dev/null | cut -d / -f 3
}

# with_descendants prints the given process IDs and those of their descendants, which may have
# lost the mark in su or sudo.
with_descendants() {
	while [ $# -gt 0 ]; do
		echo "$@"
		# shellcheck disable=SC2046 # one word for each process
		set -- $(printf 'PPid:\t%s\n' "$@" | grep -lsxF -f /dev/stdin /proc/[0-9]*/status | cut -d / -f 3)
	done
}

sweep() {
	while found=$(marked) && [ -n "$found" ]; do
		# shellcheck disable=SC2046,SC2086 # one word for each process
		kill -s KILL $(with_descendants $found) 2>/dev/null # some may have ended meanwhile
		sleep 0.1
	done
}

await_switch_off() {
	while [ -e boot ]; do sleep 0.5; done
	sweep
	kill -s KILL 0 # the process group, which releases the lock
}

boot() (
	if [ -e /proc/self/limits ]; then
		# shellcheck disable=SC3045 # dash has another letter for this limit than bash and busybox
		ulimit -S -x "$mark" 2>/dev/null || ulimit -S -w "$mark" || exit
	fi
	exec sh boot 3<&-
)

case $1 in
run)
	await_switch_off &
	boot # in the foreground, because & would make it ignore SIGINT
	wait
	;;
sweep) sweep ;;
esac
