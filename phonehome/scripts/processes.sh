# shellcheck shell=sh
# This part finds the processes of the agent and signals them. Lists are words between blanks.

first=     # the ID of the agent's first process, until that has ended
processes= # the IDs of all its processes, the oldest first
sessions=  # their sessions
known=     # ID:START for each of them, because the kernel uses IDs again
family=    # PARENT:ID for each of them
signaled=  # the process that has had SIGTERM last
queue=     # the processes that get it next
newest=0   # the ID that the kernel had given out last, at the last report
skipped=0  # the reports since the last scan

# Without setsid or /proc, as on macOS, only the first process counts.
setsid=
[ ! -r /proc/self/stat ] || setsid=$(command -v setsid)

# contains LIST WORD
contains() {
	case " $1 " in *" ${2:-none} "*) ;; *) return 1 ;; esac
}

# list_processes prints ID:PARENT:SESSION:START for each process that is no zombie, the oldest
# first. The name of a program is in parentheses, and may hold anything. Call it in a subshell.
list_processes() {
	export LC_ALL=C
	grep -s '' /proc/[0-9]*/stat |
		sed -n -e 's|^/proc/||' -e '/) /!d' -e 's|/stat:.*) | |' -e '/ [ZX] /!p' |
		cut -d ' ' -f 1,3,5,21 | sort -k 4,4n -k 1,1n | tr ' ' :
}

# consider ID PARENT SESSION START adds a process to the lists if it belongs to the agent: if it
# did so before, or its parent does, or its session does. A session has the ID of its leader, so a
# leader who is a stranger shows that the number was used again.
consider() {
	if [ "$1" = "$first" ] || contains "$known" "$1:$4" || contains "$processes" "$2"; then
		:
	elif [ "$1" = "$3" ]; then
		foreign_sessions="$foreign_sessions $3"
		return
	elif ! contains "$sessions $found_sessions" "$3" || contains "$foreign_sessions" "$3"; then
		return
	fi
	processes="$processes $1" family="$family $2:$1" found="$found $1:$4"
	contains "$found_sessions" "$3" || found_sessions="$found_sessions $3"
}

# scan fails if the processes cannot be listed, for example because memory is short.
scan() {
	table=$(list_processes) && [ -n "$table" ] || return
	processes='' family='' found='' found_sessions='' foreign_sessions=''
	for entry in $table; do
		IFS=:
		# shellcheck disable=SC2086 # one argument for each field
		set -- $entry
		unset IFS
		[ $# -ne 4 ] || consider "$@"
	done
}

# first_has_ended also forgets the ID, which may now go to a stranger.
first_has_ended() {
	[ -n "$first" ] && kill -0 "$first" 2>/dev/null && return 1
	first=
}

# find_processes brings the lists up to date, or fails. It looks twice before it finds none,
# because a scan misses a process that forks and exits meanwhile.
find_processes() {
	first_has_ended
	if [ -z "$setsid" ]; then
		processes=$first
		return
	fi
	scan && { [ -n "$processes" ] || scan; } || return
	known=$found sessions=$found_sessions
}

# has_new_session succeeds if a process that is younger than the last call leads a session, or if it
# cannot tell. It starts no process.
has_new_session() {
	before=$newest
	read -r _ _ _ _ newest </proc/loadavg && [ "$newest" -gt "$before" ] || return 0
	for entry in /proc/[0-9]*; do
		entry=${entry#/proc/}
		if [ "$entry" -gt "$before" ] && read -r stat <"/proc/$entry/stat"; then
			# shellcheck disable=SC2086 # one argument for each field
			set -- ${stat##*) }
			[ "$4" != "$entry" ] || return 0
		fi
	done
	return 1
} 2>/dev/null

# track_processes is find_processes for each report. A later scan finds all processes of a known session, so
# only a new session needs one at once. Every sixth report has one anyway, because an old process may detach.
track_processes() {
	if has_new_session || [ $((skipped += 1)) -ge 6 ]; then
		find_processes && skipped=0 || skipped=6
	fi
}

# switches_user NAME succeeds for programs that must not get SIGTERM: su and runuser answer it with
# SIGKILL for their child, and sudo before 1.9.13 may pass nothing on.
switches_user() {
	case $1 in su | runuser | sudo) ;; *) return 1 ;; esac
}

reads_pipe() { [ -p "/proc/$1/fd/0" ]; }

# queue_children ID puts the children of a process first in the queue, and sets $name to its program.
queue_children() {
	name=$(cat "/proc/$1/comm" 2>/dev/null)
	for link in $family; do
		child=${link#*:}
		if [ "${link%:*}" = "$1" ] && { switches_user "$name" || ! reads_pipe "$child"; }; then
			queue="$child $queue"
		fi
	done
}

# terminate_next sends SIGTERM to one process, once the one before has ended. So the signal
# passes through start scripts, and stops at the first program that handles it. The jobs of that
# program get none while it lives.
#
# The children of a process follow it, the youngest first: a start script runs its helpers before
# the main program. Readers of a pipe, such as tee, wait with the orphans until the queue is empty.
#
# The first process may be a supervisor that ends a start script itself, so its grandchildren are queued too.
terminate_next() {
	contains "$processes" "$signaled" && return
	for next in $queue $processes; do
		contains "$processes" "$next" && break
	done
	if [ "$next" = "$first" ]; then
		for pair in $family; do
			[ "${pair%:*}" != "$next" ] || reads_pipe "${pair#*:}" || queue_children "${pair#*:}"
		done
	fi
	queue_children "$next"
	if ! switches_user "$name"; then
		signaled=$next
		kill -s TERM "$next" 2>/dev/null
	fi
}

kill_all() {
	# shellcheck disable=SC2086 # one argument for each process
	kill -s KILL $processes 2>/dev/null
}
