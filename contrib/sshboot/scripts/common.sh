# The beginning of every script. The text of the machine follows it and sets:
#
#   $d     the directory of the session
#   $work  the working directory of its commands
#   $mark  NAME=VALUE, a variable in the environment of all its processes
#   held   a function that succeeds if an agent may run here
#
# The directory holds:
#
#   lock/          the agent was started, or must not be started
#   token run      the join token, and the script that runs the agent
#   env agent      the environment of commands, and the start command with it
#   unit service   the name and the text of the agent's systemd unit, if it has one
#   verify.*/      a verify command that was started; verified.N says that it has passed
#   groups         what identifies the processes of the session, see note
#   pid exit       process ID of the agent, and its exit status after its end
#   stdout stderr  the output of the agent, see log.sh
#   jobs/          a file for each running job, which names its boot
#   draining       no new job begins
#   signaled.* heir.*  how far a drain has got, see terminate.sh
#   cancelled      the session was canceled, or a drain has ended the agent of a unit
set -u
login_umask=$(umask)
umask 077
# Without this, SIGPIPE would kill the script in the middle of a step when it
# prints after its caller has gone. The signal is caught, not ignored, because child
# processes inherit ignored signals.
trap : PIPE
cd || exit

# know_boot sets $boot, which identifies the current boot of this computer or
# container. PIDs of another boot mean nothing.
know_boot() {
	[ -z "$boot" ] || return 0
	{ read -r boot </proc/sys/kernel/random/boot_id; } 2>/dev/null
	boot=$boot-$(began 1)
}
boot=

# fields prints /proc/PID/stat without the PID and the name of the program, which
# may hold anything. It prints an empty line if there is none.
fields() {
	last=
	{ while read -r line; do last=$line; done <"/proc/$1/stat"; } 2>/dev/null
	echo "${last##*) }"
}

# began prints the start time of a process, or "-" if it is unknown.
began() {
	set -- $(fields "$1")
	echo "${20:--}"
}

# note records the process group and the session of this shell in $d. Processes
# started from here belong to them unless they leave, even if they clear their
# environment. Without /proc, the shell itself is recorded too, because the server
# may share its group. The start times are recorded because PIDs are reused.
note() {
	know_boot
	if [ -r /proc/self/stat ]; then
		set -- $(fields "$$")
		set -- "$3" "$4"
	else
		set -- "$$" $(ps -o pgid= -p "$$")
	fi
	for id in "$@"; do
		echo "$boot $id $(began "$id")" >>"$d/groups" || return
	done
}

# ours prints the PID and start time of each process of the bootstrap:
#
#   - processes with $mark in the environment, which children inherit
#   - recorded processes, and those of a recorded group or session (see note)
#   - processes found earlier ($seen)
#   - all descendants of these
#
# It omits this shell and its descendants. If this shell does not lead its own
# process group or session, ours ignores the records of that one, because the server
# shares it with other shells. It fails if the processes cannot be listed. Call
# know_boot first.
ours() {
	{
		if [ -r /proc/self/stat ]; then
			printf '%s\n' /proc/[0-9]*/stat | LC_ALL=C xargs grep -s '' /dev/null
			printf '%s\n' /proc/[0-9]*/environ | xargs grep -ls "$mark"
		else
			ps -A -o pid= -o ppid= -o pgid= | while read -r line; do echo "$line - -"; done
		fi
		[ ! -e "$d/groups" ] || while read -r line; do echo "$line"; done <"$d/groups"
		echo "$seen"
	} | LC_ALL=C awk -v self="$$" -v boot="$boot" '
		/^\/proc\/[0-9]*\/stat:/ {
			p = substr($0, 7)
			sub("/.*", "", p)
			# The name of the program is in parentheses and may hold anything.
			if (!sub(".*[)] ", "") || NF < 20 || $1 ~ /[ZX]/) next # X and Z: it has ended
			$0 = p " " $2 " " $3 " " $4 " " $20
		}
		NF == 5 { parent[$1] = $2; group[$1] = $3; session[$1] = $4; began[$1] = $5 "" }
		NF == 1 { gsub("[^0-9]", ""); marked[$1] } # /proc/PID/environ
		NF == 3 && $1 == boot && $2 > 1 { noted[$2] = $3 "" }
		NF == 2 { noted[$1] = $2 "" } # seen
		END {
			if (!(self in parent)) exit 1
			mine[self]
			do {
				more = 0
				for (p in parent) if (!(p in mine) && parent[p] in mine) { mine[p]; more = 1 }
			} while (more)
			for (id in noted) {
				if (id in began && began[id] != noted[id]) continue # the PID was reused
				if (group[self] != self && id == group[self]) continue
				if (session[self] != self && id == session[self]) continue
				kin[id]
			}
			do {
				more = 0
				for (p in parent) {
					if (p in ours || p in mine) continue
					if (p in marked || p in kin || parent[p] in ours || group[p] in kin || session[p] in kin) {
						ours[p]; kin[p]; more = 1
					}
				}
			} while (more)
			for (p in ours) print p, began[p]
		}'
}
seen=

# tick waits for a moment: it asks the caller for a line of input. If the caller
# has gone, the script ends here.
tick() {
	echo tick
	read -r line || exit
}

# runs reports whether one of these processes runs. Zombies count too.
runs() {
	for pid in "$@"; do
		! kill -s 0 "$pid" 2>/dev/null || return 0
	done
	return 1
}

# as_root runs a command as root.
as_root() {
	[ "$(id -u)" = 0 ] || set -- sudo -n "$@"
	"$@" </dev/null
}

# stop ends the processes of the bootstrap, with SIGKILL after 100 ticks. It has to
# find none twice in a row, because a process shows no environment during an exec.
# A process that was found once stays in $seen, even if its parent or group has
# gone.
stop() {
	if [ -s "$d/unit" ] && unit_file=/etc/systemd/system/$(cat "$d/unit") && [ -e "$unit_file" ]; then
		as_root systemctl --quiet disable --now "${unit_file##*/}" && as_root rm -f "$unit_file" || exit
	fi
	know_boot
	ticks=0 nothing=0
	while [ "$nothing" -lt 2 ]; do
		found=$(ours) || {
			echo "the processes of this host cannot be listed" >&2
			exit 1
		}
		if [ -z "$found" ]; then
			nothing=$((nothing + 1))
			[ "$nothing" -eq 2 ] || tick
			continue
		fi
		nothing=0
		seen="$seen
$found"
		pids=$(echo "$found" | cut -d ' ' -f 1)
		if [ "$ticks" -eq 0 ]; then
			kill -s TERM $pids 2>/dev/null
		elif [ "$ticks" -ge 100 ]; then
			kill -s KILL $pids 2>/dev/null
		fi
		next=$((ticks + 10)) # looking for processes again takes longer than a tick
		while [ "$ticks" -lt "$next" ]; do
			tick
			ticks=$((ticks + 1))
			runs $pids || break
		done
	done
}
