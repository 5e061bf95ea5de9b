# Stops new jobs, and then looks for one that still runs. If the disk is too full for the
# mark, it is too full for the record of a job. The jobs of an agent that has ended do not
# count, unless systemd may start it again.
held && true >"$d/draining"
know_boot
if [ -e "$d/unit" ] || ! agent_gone >/dev/null; then
	for record in "$d"/jobs/*; do
		# An empty record is being written, or is from an earlier version.
		if of=$(cat "$record" 2>/dev/null) && [ "${of:-$boot}" = "$boot" ]; then
			echo working
			exit
		fi
	done
fi
echo idle
