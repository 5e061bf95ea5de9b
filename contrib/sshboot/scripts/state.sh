# Prints the state of the agent. Before "new" it waits for cloud-init, which may still
# install the agent. If cloud-init has failed, a colon and the reason follow that word.
# $cloud_init is the directory of its files. The command "cloud-init status" would take a
# second of CPU time for each look.

cloud_init_runs() {
	[ -e "$cloud_init/status.json" ] && [ ! -e "$cloud_init/result.json" ] || return
	case $(systemctl is-system-running 2>/dev/null) in running | degraded) return 1 ;; esac
}

# may_wait succeeds during the first $minutes of each stage, and always if $minutes is empty.
may_wait() {
	[ -n "$minutes" ] || return 0
	[ "$minutes" -gt 0 ] && [ -n "$(find "$cloud_init/status.json" -mmin "-$minutes")" ]
}

# setup_failure prints why a cloud-init that has ended has failed, or nothing. Warnings do not
# count. Of an error it prints only the module, because the rest may quote a secret.
setup_failure() {
	if [ ! -e "$cloud_init/result.json" ]; then
		! grep -qs '"stage": *"' "$cloud_init/status.json" || echo "cloud-init was interrupted before it had finished"
		return
	fi
	errors=$(tr -d ' \n' <"$cloud_init/result.json")
	case $errors in
	*'"errors":["('\'*)
		module=${errors#*'"errors":["('?}
		echo "cloud-init reports an error in its module ${module%%[!A-Za-z0-9_-]*}"
		;;
	*'"errors":["'*) echo "cloud-init reports an error" ;;
	esac
}

if ! held; then
	echo lost
elif [ -e "$d/cancelled" ]; then
	echo cancelled
elif [ -d "$d/lock" ]; then
	echo started
else
	while cloud_init_runs; do
		may_wait || { echo new && exit; }
		tick
	done
	failure=$(setup_failure)
	echo "new${failure:+: $failure}"
fi
