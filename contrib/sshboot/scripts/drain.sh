# Stops new jobs, and then looks for one that still runs. If the disk is too full for the
# mark, it is too full for the record of a job. Once the jobs are over, it asks the agent
# to exit, because that may have work of its own.

# deserted succeeds if the session has no process left. A job may outlive its agent, but
# what has killed both has left the record behind. Without /proc, ours cannot see jobs.
deserted() {
	agent_gone >/dev/null && [ -r /proc/self/stat ] && found=$(ours) && [ -z "$found" ]
}

held && true >"$d/draining"
know_boot
answer=idle
for record in "$d"/jobs/*; do
	# An empty record is being written, or is from an earlier version.
	if of=$(cat "$record" 2>/dev/null) && [ "${of:-$boot}" = "$boot" ]; then
		deserted && tick && deserted || answer=working # twice, as in stop
		break
	fi
done
[ "$answer" = working ] || agent_ends || answer=exiting
echo "$answer"
