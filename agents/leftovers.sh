# shellcheck shell=sh disable=SC2154,SC2034
# This part precedes restart.sh if the group has a probe. It has processes.sh as the text $shim_processes, and evaluates
# that only in subshells, because its variables would overwrite those of the agent's environment.

# shim_new_stamp prints the limit, in KiB, that marks the processes of the next start.
shim_new_stamp() (
	eval "$shim_processes"
	draw_stamp
	[ -z "$stamp" ] || echo $((stamp / 1024))
)

# shim_end_leftovers LIMIT... gives the processes with these stamps two minutes to stop.
shim_end_leftovers() (
	eval "$shim_processes"
	own try ''
	for limit; do stamps="$stamps $((limit * 1024))"; done
	stop_in_order 120 &
	tenths=0
	while runs $! && [ $((tenths += 1)) -le 1200 ]; do sleep 0.1; done
	stop_by_force
)
