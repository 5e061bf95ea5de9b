# shellcheck shell=sh disable=SC2154
# This part keeps the agent from inheriting the settings of the program that ran the user data, such
# as cloud-init's unit or a login over SSH. It uses the variables of loader.sh.

# owns_machine fails if the provider has moved PHONEHOME. The machine may then be a mere process, and
# the system that it sees would be that of its host.
owns_machine() { [ "$PHONEHOME" = "/var/lib/phonehome-${credential%.*}" ]; }

# drop_caller_variables unsets the variables that describe the caller's unit or login. For example, a
# slurmd that finds INVOCATION_ID takes cloud-init's cgroup for its own, and exits. All other variables
# stay, because an image may set a proxy or a PATH on purpose. So does TERM, without which tput fails.
drop_caller_variables() {
	unset INVOCATION_ID JOURNAL_STREAM SYSTEMD_EXEC_PID MAINPID MANAGERPID PIDFILE NOTIFY_SOCKET FDSTORE \
		WATCHDOG_PID WATCHDOG_USEC LISTEN_PID LISTEN_FDS LISTEN_FDNAMES MEMORY_PRESSURE_WATCH MEMORY_PRESSURE_WRITE \
		SUDO_COMMAND SUDO_USER SUDO_UID SUDO_GID SUDO_HOME SSH_CLIENT SSH_CONNECTION SSH_TTY OLDPWD PHONEHOME_CONSOLE
}

# raise_limit OPTION LEAST raises a soft limit to LEAST, or as far as the hard limit allows.
# shellcheck disable=SC3045 # dash, bash and busybox all have -S and -H
raise_limit() {
	if [ "$2" != unlimited ]; then
		soft=$(ulimit -S "$1")
		[ "$soft" != unlimited ] && [ "$soft" -lt "$2" ] || return 0
	fi
	ulimit -S "$1" "$2" 2>/dev/null || ulimit -S "$1" "$(ulimit -H "$1")"
}

# raise_limits gives the agent at least the soft limits of an ordinary service. Higher ones and all hard
# limits stay, because they are the policy of the image. Open files are not raised further, because
# select fails for a descriptor above 1,023.
raise_limits() {
	for option in -t -f -d -v; do raise_limit "$option" unlimited; done
	raise_limit -s 8192
	raise_limit -n 1024
}

# reset_priorities also ends a guest agent's protection from the OOM killer. With that, a job that uses up
# the memory would make the kernel kill the system's daemons instead. A container may refuse both changes.
reset_priorities() {
	echo 0 >/proc/self/oom_score_adj
	read -r self _ </proc/self/stat && renice 0 -p "$self"
} >/dev/null 2>&1

# reset_surroundings changes the calling process, so call it in the subshell that becomes the agent. The
# umask stays, because an image may rely on it to keep files private, or to share them with a group.
reset_surroundings() {
	drop_caller_variables
	raise_limits
	! owns_machine || reset_priorities
	exec 3<&- 4<&- 5<&- 6<&- 7<&- 8<&- 9<&-
}
