# Prints the state of the agent. Before "new" it waits for cloud-init, which may still
# install the agent.

# cloud_init_runs succeeds during the first $minutes of each stage of cloud-init. The
# command "cloud-init status" would take a second of CPU time for each look.
cloud_init_runs() {
	[ "$minutes" -gt 0 ] && [ -e /run/cloud-init/status.json ] && [ ! -e /run/cloud-init/result.json ] || return
	case $(systemctl is-system-running 2>/dev/null) in running | degraded) return 1 ;; esac
	[ -n "$(find /run/cloud-init/status.json -mmin "-$minutes")" ]
}

if ! held; then
	echo lost
elif [ -e "$d/cancelled" ]; then
	echo cancelled
elif [ -d "$d/lock" ]; then
	echo started
else
	while cloud_init_runs; do tick; done
	echo new
fi
